// A member's connection to the coordinator, which has one request in flight.

package main

import (
	"encoding/binary"
	"errors"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The defaults of Java's retry.backoff.ms, retry.backoff.max.ms and request.timeout.ms.
const (
	backoffMin   = 100 * time.Millisecond
	backoffMax   = time.Second
	requestLimit = 30 * time.Second
)

var (
	formatter = kmsg.NewRequestFormatter(kmsg.FormatterClientID("member"))
	// errRetry means that the coordinator is unavailable. The link has already waited for its backoff.
	errRetry = errors.New("the coordinator is unavailable")
)

type link struct {
	group   *group
	conn    net.Conn
	backoff time.Duration
}

// call returns the response with the error that its code stands for, or errRetry.
func call[R kmsg.Response](l *link, request kmsg.Request, code func(R) int16) (response R, err error) {
	if l.conn == nil && l.connect() != nil {
		return response, l.backOff()
	}

	answer, err := exchange(l.conn, request)
	if err != nil {
		l.close()
		return response, l.backOff()
	}

	response = answer.(R)
	err = kerr.ErrorForCode(code(response))
	switch err {
	case kerr.NotCoordinator, kerr.CoordinatorNotAvailable, kerr.RequestTimedOut:
		l.close()
		return response, l.backOff()
	case kerr.CoordinatorLoadInProgress:
		return response, l.backOff()
	}

	l.backoff = 0
	return response, err
}

// backOff waits as the Java client does: twice as long each time, with a jitter of 20%.
func (l *link) backOff() error {
	l.backoff = min(max(2*l.backoff, backoffMin), backoffMax)
	time.Sleep(time.Duration(float64(l.backoff) * (0.8 + 0.4*rand.Float64())))
	return errRetry
}

func (l *link) connect() error {
	conn, err := l.dialAnyBroker()
	if err != nil {
		return err
	}
	defer conn.Close()

	answer, err := exchange(conn, &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: l.group.name})
	if err != nil {
		return err
	}
	found := answer.(*kmsg.FindCoordinatorResponse)
	if err := kerr.ErrorForCode(found.ErrorCode); err != nil {
		return err
	}

	l.conn, err = net.DialTimeout("tcp", net.JoinHostPort(found.Host, strconv.Itoa(int(found.Port))), requestLimit)
	return err
}

func (l *link) dialAnyBroker() (conn net.Conn, err error) {
	for _, index := range rand.Perm(len(l.group.brokers)) {
		conn, err = net.DialTimeout("tcp", l.group.brokers[index], requestLimit)
		if err == nil {
			break
		}
	}
	return conn, err
}

func (l *link) close() {
	if l.conn != nil {
		l.conn.Close()
		l.conn = nil
	}
}

// exchange needs a flexible version of the request.
func exchange(conn net.Conn, request kmsg.Request) (kmsg.Response, error) {
	limit := requestLimit
	if request.Key() == kmsg.JoinGroup.Int16() {
		limit += rebalanceTimeout
	}
	conn.SetDeadline(time.Now().Add(limit))
	if _, err := conn.Write(formatter.AppendRequest(nil, request, 0)); err != nil {
		return nil, err
	}

	var length uint32
	if err := binary.Read(conn, binary.BigEndian, &length); err != nil {
		return nil, err
	}
	frame := make([]byte, length)
	if _, err := io.ReadFull(conn, frame); err != nil {
		return nil, err
	}

	// The header has the correlation id and no tagged fields.
	const headerBytes = 5
	response := request.ResponseKind()
	if err := response.ReadFrom(frame[headerBytes:]); err != nil {
		log.Fatalf("the response to %s is invalid: %v", kmsg.NameForKey(request.Key()), err)
	}
	return response, nil
}
