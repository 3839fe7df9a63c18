# The writer for Ruby clients; see ../writers.py.
library, code, prefix = ARGV
require library
$stdout.sync = true

client = nil
0.step do |number|
  begin
    client ||= eval(code)
    puts "#{number} #{client.call("SET", "#{prefix}#{number}", "written")}"
  rescue StandardError => error
    warn error.inspect
  end
  sleep 0.05
end
