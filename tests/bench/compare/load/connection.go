// A socket to a Kafka broker, without a client library.

package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	clientID         = "load"
	responseBytesMax = 1 << 28
)

type kafkaConn struct {
	net.Conn
	in       *bufio.Reader
	response []byte
}

// dial opens a connection, with TLS if -ca is set.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	plain := &net.Dialer{Timeout: setupLimit}
	if *ca == "" {
		return plain.DialContext(ctx, network, address)
	}

	trusted := x509.NewCertPool()
	if !trusted.AppendCertsFromPEM([]byte(readText(*ca))) {
		check(fmt.Errorf("%s has no certificate", *ca))
	}
	secure := tls.Dialer{NetDialer: plain, Config: &tls.Config{RootCAs: trusted}}
	return secure.DialContext(ctx, network, address)
}

// dialKafka returns when the broker has accepted the connection and has answered ApiVersions.
func dialKafka(address string) *kafkaConn {
	conn := must(dial(context.Background(), "tcp", address))
	c := &kafkaConn{Conn: conn, in: bufio.NewReaderSize(conn, 512)}
	c.SetDeadline(time.Now().Add(setupLimit))
	if !*isFloor {
		if _, err := c.call(&kmsg.ApiVersionsRequest{}); err != nil {
			check(fmt.Errorf("%s did not accept a connection: %w", address, err))
		}
	}
	return c
}

func (c *kafkaConn) call(request kmsg.Request) ([]byte, error) {
	encoded := kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(nil, request, 0)
	if _, err := c.Write(encoded); err != nil {
		return nil, err
	}
	return c.readResponse()
}

// readResponse returns the bytes after the correlation id. They are valid until the next call.
func (c *kafkaConn) readResponse() ([]byte, error) {
	prefix, err := c.in.Peek(8)
	if err != nil {
		return nil, err
	}
	length := int(binary.BigEndian.Uint32(prefix)) - 4
	if length < 0 || length > responseBytesMax {
		return nil, fmt.Errorf("a response has the invalid length %d", length)
	}
	c.in.Discard(len(prefix))
	c.response = slices.Grow(c.response[:0], length)[:length]
	_, err = io.ReadFull(c.in, c.response)
	return c.response, err
}
