// Watches the keys of the keyed workload through Floe's server-sent events, with one connection per watcher.
//
// The program prints a watchResult when every watcher has received its first event, and another one for each line on
// its standard input. It ends when its standard input ends.

package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// A stalled watcher has a small receive buffer, so that the node notices the stall at once.
const stalledBufferBytes = 4096

// A watchResult does not count the first event of a stream, which reports the state at its start.
type watchResult struct {
	Events    int64 `json:"events"`
	EventsMin int64 `json:"events_min"`
	// The streams that have ended. A stalled watcher does not notice that.
	Ended int `json:"ended"`
}

type watcher struct {
	in       *bufio.Reader
	events   atomic.Int64
	hasEnded atomic.Bool
}

func runWatchers() {
	all := make([]watcher, *watchers)
	var next atomic.Int64
	var done sync.WaitGroup
	// The first event of a new key can take 100 ms, so many watchers wait for it at once.
	for range 8 * dialers {
		done.Go(func() {
			for index := int(next.Add(1)) - 1; index < len(all); index = int(next.Add(1)) - 1 {
				all[index].start(index % *keys)
			}
		})
	}
	done.Wait()
	for lines, more := bufio.NewScanner(os.Stdin), true; more; more = lines.Scan() {
		out := watchResult{EventsMin: math.MaxInt64}
		for i := range all {
			events := all[i].events.Load()
			out.Events, out.EventsMin = out.Events+events, min(out.EventsMin, events)
			if all[i].hasEnded.Load() {
				out.Ended++
			}
		}
		check(json.NewEncoder(os.Stdout).Encode(out))
	}
}

// start returns when the first event has arrived.
func (w *watcher) start(key int) {
	dialer := net.Dialer{Timeout: setupLimit, KeepAlive: -1}
	if *stalled {
		dialer.Control = func(_, _ string, raw syscall.RawConn) error {
			return raw.Control(func(fd uintptr) {
				check(syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, stalledBufferBytes))
			})
		}
	}
	conn := must(dialer.Dial("tcp", *boot))
	conn.SetDeadline(time.Now().Add(setupLimit))
	request := "GET /api/v1/topics/%s/latest?key=%s HTTP/1.1\r\nHost: %s\r\nAccept: text/event-stream\r\n\r\n"
	must(fmt.Fprintf(conn, request, *topic, appendKey(nil, key), *boot))
	w.in = bufio.NewReaderSize(conn, 1024)
	if err := w.awaitRecord(); err != nil {
		check(fmt.Errorf("starting to watch key %d: %w", key, err))
	}
	conn.SetDeadline(time.Time{})
	if *stalled {
		return
	}
	go func() {
		for w.awaitRecord() == nil {
			w.events.Add(1)
		}
		w.hasEnded.Store(true)
	}()
}

// awaitRecord skips all other lines, which include the HTTP headers and the chunk sizes between two events.
func (w *watcher) awaitRecord() error {
	for {
		line, err := w.in.ReadSlice('\n')
		switch {
		case err != nil && err != bufio.ErrBufferFull:
			return err
		case string(line) == "event: record\n":
			return nil
		case string(line) == "event: end\n":
			reason, _ := w.in.ReadString('\n')
			return fmt.Errorf("the stream has ended with %s", reason)
		case bytes.HasPrefix(line, []byte("HTTP/1.1 ")) && !bytes.HasPrefix(line, []byte("HTTP/1.1 200")):
			return fmt.Errorf("the response is %s", bytes.TrimSpace(line))
		}
	}
}
