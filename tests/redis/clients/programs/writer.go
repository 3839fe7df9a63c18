// The writer for Redigo; see ../writers.py, which inserts the code that defines pool.
package main

import (
	"fmt"
	"os"
	"time"

	"github.com/FZambia/sentinel"
	"github.com/gomodule/redigo/redis"
)

func main() {
	// CODE
	for number := 0; ; number++ {
		connection := pool.Get()
		if reply, err := redis.String(connection.Do("SET", fmt.Sprint(os.Args[1], number), "written")); err != nil {
			fmt.Fprintln(os.Stderr, err)
		} else {
			fmt.Println(number, reply)
		}
		connection.Close()
		time.Sleep(50 * time.Millisecond)
	}
}
