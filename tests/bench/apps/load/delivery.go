// One delivery, its connections and its customer, who reconnects and skips outdated samples as floe.js does.

package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net"
	"net/http/httputil"
	"time"
)

const (
	requestTimeout = 20 * time.Second
	reconnectMax   = 8 * time.Second
)

// The servers are the benchmark's own, and verifying their certificates would take CPU time from them.
var tlsConfig = &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}}

type position struct {
	partition, offset int
	acknowledgedAt    time.Duration
	// When the customer received this position or a newer one.
	seenAt time.Duration
}

type delivery struct {
	Key, Courier, Customer string

	*run
	// The second of the first position, and the time of each position within its second.
	first int
	shift time.Duration
	// The index is the second, which is also the sequence number in the value.
	positions []position
	// The newest sequence numbers that were acknowledged and seen.
	acknowledged, seen int
	// When the replacement server first delivered the newest acknowledged position.
	currentAt time.Duration
}

type connection struct {
	net.Conn
	reader *bufio.Reader
	server int32
}

func (d *delivery) dueAt(seq int) time.Duration { return seconds(seq) + d.shift }

func (d *delivery) dial(ctx context.Context) (*connection, error) {
	server := d.server.Load()
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: requestTimeout, KeepAlive: -1}, Config: tlsConfig}
	conn, err := dialer.DialContext(ctx, "tcp", d.servers[server])
	if err != nil {
		return nil, err
	}

	return &connection{Conn: conn, reader: bufio.NewReaderSize(conn, 1024), server: server}, nil
}

// exchange returns the body of a successful response, or leaves it unread if it is a stream.
func (c *connection) exchange(request []byte) ([]byte, error) {
	if _, err := c.Write(request); err != nil {
		return nil, err
	}

	var status, length int
	for {
		line, err := c.reader.ReadSlice('\n')
		if err != nil {
			return nil, err
		}

		if len(line) == len("\r\n") {
			break
		} else if status == 0 {
			status, _ = numberAfter(line, "HTTP/1.1 ")
		} else if bytes.HasPrefix(line, []byte("content-length")) {
			length, _ = numberAfter(line, ": ")
		}
	}

	body := make([]byte, length)
	_, err := io.ReadFull(c.reader, body)
	if status != 200 && status != 204 {
		return nil, fmt.Errorf("status %d %.100s", status, body)
	}
	return body, err
}

func numberAfter(text []byte, label string) (number int, rest []byte) {
	_, rest, found := bytes.Cut(text, []byte(label))
	if !found {
		log.Fatalf("%q lacks %q", text, label)
	}

	for ; len(rest) > 0 && '0' <= rest[0] && rest[0] <= '9'; rest = rest[1:] {
		number = 10*number + int(rest[0]-'0')
	}
	return number, rest
}

type backoff struct {
	base     time.Duration
	failures int
}

func (d *delivery) watch() {
	d.sleepUntil(d.dueAt(d.first))

	for retry := (backoff{base: time.Second}); ; retry.failures++ {
		d.fail("watch", d.watchOnOneConnection(&retry))

		wait := retry.base << retry.failures
		if wait > reconnectMax {
			wait = reconnectMax
		}
		time.Sleep(wait - time.Duration(rand.Int63n(int64(wait/2))))
	}
}

func (d *delivery) watchOnOneConnection(retry *backoff) error {
	c, err := d.dial(context.Background())
	if err != nil {
		return err
	}
	defer c.Close()

	request := fmt.Appendf(nil, "GET /v1/watch?key=positions/%s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\n\r\n", d.Key, d.Customer)
	if _, err := c.exchange(request); err != nil {
		return err
	}

	ownKey := fmt.Appendf(nil, `"key":"%s"`, d.Key)
	lines := bufio.NewReaderSize(httputil.NewChunkedReader(c.reader), 1024)
	for {
		line, err := lines.ReadSlice('\n')

		switch {
		case err != nil:
			return err
		case bytes.Contains(line, []byte(`"offset":`)):
			if !bytes.Contains(line, ownKey) {
				log.Fatalf("the customer of %s received %s", d.Key, line)
			}
			seq, _ := numberAfter(line, `"sequence":`)
			d.see(seq, c.server)
			retry.failures = 0
		case bytes.HasPrefix(line, []byte("retry")):
			milliseconds, _ := numberAfter(line, ": ")
			retry.base = time.Duration(milliseconds) * time.Millisecond
		case bytes.Contains(line, []byte(`"reason":`)):
			return errors.New(string(line))
		}
	}
}

func (d *delivery) see(seq int, server int32) {
	d.mutex.Lock()
	defer d.mutex.Unlock()

	if seq < d.seen {
		return
	}
	d.seen = seq

	now := d.now()
	for older := seq; older >= 0 && d.positions[older].seenAt == 0; older-- {
		d.positions[older].seenAt = now
	}

	if server == 1 && d.currentAt == 0 && seq >= d.acknowledged {
		d.currentAt = now
	}
}
