// What the Go clients of the benchmarks share. phases.py builds this file together with one of them, and drives the result.
//
// Before each phase a client waits for the line "run" on standard input, so that phases.py can read the servers'
// CPU time in between. After a phase it prints the name, the number of operations and the seconds. An error or
// a wrong result ends it with 1.
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// scaled returns a number of objects or operations, divided by the environment variable SIZE_DIVISOR if that is set.
func scaled(size int) int {
	divisor, isSet := os.LookupEnv("SIZE_DIVISOR")
	if !isSet {
		return size
	}
	return size / must(strconv.Atoi(divisor))
}

// phase runs operation(0) to operation(total-1) from several concurrent callers. The phase lasts until `waits` have returned.
func phase(name string, total, callers int, operation func(i int), waits ...func()) {
	var command string
	must(fmt.Scanln(&command))
	var started atomic.Int64
	var running sync.WaitGroup
	begin := time.Now()
	for caller := 0; caller < callers; caller++ {
		running.Add(1)
		go func() {
			defer running.Done()
			for {
				i := int(started.Add(1)) - 1
				if i >= total {
					return
				}
				operation(i)
			}
		}()
	}
	running.Wait()
	for _, wait := range waits {
		wait()
	}
	fmt.Println(name, total, time.Since(begin).Seconds())
}

func expectItems(expected, actual int) {
	if actual != expected {
		log.Fatalf("a response has %d items instead of %d", actual, expected)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
