<?php
// The writer for PHP clients; see ../writers.py.
[, $library, $code, $prefix] = $argv;
if ($library === "predis") {
    require "Predis/autoload.php";
}

for ($number = 0; ; $number++) {
    try {
        $client ??= eval(str_ends_with($code, ";") ? $code : "return $code;");
        $client->get("$prefix$number");     // Predis reads from a replica until its first write
        $reply = $client->set("$prefix$number", "written");
        echo $number, " ", $reply === true ? "OK" : $reply, "\n";
    } catch (Exception $error) {
        fwrite(STDERR, $error::class . ": " . $error->getMessage() . "\n");
        if (in_array("--recreate", $argv)) {
            $client = null;
        }
    }
    usleep(50_000);
}
