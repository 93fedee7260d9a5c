// Lets the caller run several generators in step, or keep one running in the background.
//
// With -stepped, the generator pauses after it has created the topic, after it has connected, and after its last
// response. Generators that proceed together measure the same interval, and read the same log end offsets.

package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// finishStep prints the name of the step, and waits for an empty line on the standard input.
func finishStep(name string) {
	if *stepped {
		fmt.Println(name)
		must(os.Stdin.Read(make([]byte, 1)))
	}
}

// endRequests receives SIGUSR1, which ends the load early.
var endRequests = make(chan os.Signal, 1)

func listenForEnd() { signal.Notify(endRequests, syscall.SIGUSR1) }

// isEndedWithin waits for the given time, and reports whether the caller has ended the load meanwhile.
func isEndedWithin(wait time.Duration) bool {
	select {
	case <-endRequests:
		return true
	case <-time.After(wait):
		return false
	}
}
