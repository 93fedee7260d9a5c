// The same load for NATS JetStream: one replicated stream for each partition, and one message for each request.

package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"
)

type natsConn struct {
	net.Conn
	in    *bufio.Reader
	inbox string
}

// dialNats subscribes to an inbox for replies, and returns when the server has accepted the connection.
func dialNats(address, name string) *natsConn {
	conn := must(net.DialTimeout("tcp", address, setupLimit))
	c := &natsConn{Conn: conn, in: bufio.NewReaderSize(conn, 512), inbox: name}
	c.SetDeadline(time.Now().Add(setupLimit))
	must(c.in.ReadString('\n'))
	must(fmt.Fprintf(c, "CONNECT {\"verbose\":false}\r\nSUB %s 1\r\n", c.inbox))
	return c
}

func (c *natsConn) encode(subject string, payload []byte) []byte {
	return fmt.Appendf(nil, "PUB %s %s %d\r\n%s\r\n", subject, c.inbox, len(payload), payload)
}

// readReply returns the next message. JetStream's replies are single lines of JSON.
func (c *natsConn) readReply() ([]byte, error) {
	for {
		line, err := c.in.ReadBytes('\n')
		switch {
		case err != nil:
			return nil, err
		case bytes.HasPrefix(line, []byte("MSG")):
			return c.in.ReadBytes('\n')
		case bytes.HasPrefix(line, []byte("PING")):
			c.Write([]byte("PONG\r\n"))
		case bytes.HasPrefix(line, []byte("-ERR")):
			return nil, errors.New(string(bytes.TrimSpace(line)))
		}
	}
}

type natsReply struct {
	Error   *struct{ Description string }
	Cluster struct{ Leader string }
	State   struct {
		LastSequence int64 `json:"last_seq"`
	}
}

type natsStreams struct {
	addresses, leaders []string
	value              []byte
	counts             *ledger
}

func streamName(partition int) string { return fmt.Sprintf("%s-%d", *topic, partition) }

// call uses a new connection and inbox for each attempt, because a cluster without a leader replies late or never.
func (s *natsStreams) call(subject, payload string) (reply natsReply) {
	retry(subject, func() error {
		conn := dialNats(s.addresses[0], fmt.Sprintf("admin%d", time.Now().UnixNano()))
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(time.Second))
		must(conn.Write(conn.encode(subject, []byte(payload))))
		text, err := conn.readReply()
		if err != nil {
			return err
		}
		reply = natsReply{}
		if json.Unmarshal(text, &reply) != nil || reply.Error != nil || reply.Cluster.Leader == "" {
			return fmt.Errorf("unexpected reply %s", text)
		}
		return nil
	})
	return reply
}

// createStreams expects the servers to be named n1, n2 and n3, in the order of their addresses.
func createStreams(counts *ledger) *natsStreams {
	s := &natsStreams{addresses: strings.Split(*boot, ","), value: randomValue(*size), counts: counts}
	for partition := range *partitions {
		name := streamName(partition)
		config := fmt.Sprintf(`{"name":%q,"subjects":[%q],"storage":"file","num_replicas":%d}`, name, name, replicationFactor)
		leader := s.call("$JS.API.STREAM.CREATE."+name, config).Cluster.Leader
		number, _ := strconv.Atoi(strings.TrimPrefix(leader, "n"))
		if number < 1 || number > len(s.addresses) {
			check(fmt.Errorf("-boot has no address for the server %q", leader))
		}
		s.leaders = append(s.leaders, s.addresses[number-1])
	}
	return s
}

// connect goes to the leader of the stream, as a Kafka client would.
func (s *natsStreams) connect(index int) producer {
	partition := index % *partitions
	conn := dialNats(s.leaders[partition], fmt.Sprintf("i%d", index))
	return &natsProducer{conn, s.counts, int32(partition), conn.encode(streamName(partition), s.value)}
}

func (s *natsStreams) endOffsets() (offsets []int64) {
	for partition := range *partitions {
		offsets = append(offsets, s.call("$JS.API.STREAM.INFO."+streamName(partition), "").State.LastSequence)
	}
	return offsets
}

type natsProducer struct {
	*natsConn
	counts    *ledger
	partition int32
	message   []byte
}

func (p *natsProducer) next(due time.Duration) request {
	p.counts.partitions[p.partition].sent.Add(1)
	return request{due: due}
}

func (p *natsProducer) flush() error {
	_, err := p.Write(p.message)
	return err
}

func (p *natsProducer) receive(request) (outcome, error) {
	text, err := p.readReply()
	if err != nil {
		return outcome{}, err
	}
	var reply natsReply
	if bytes.Contains(text, []byte(`"error"`)) && json.Unmarshal(text, &reply) == nil && reply.Error != nil {
		p.counts.fail(p.partition, reply.Error.Description, false)
		return outcome{failed: true}, nil
	}
	p.counts.partitions[p.partition].acknowledged.Add(1)
	return outcome{acknowledged: 1}, nil
}

func (p *natsProducer) mustRewind() bool { return false }
func (p *natsProducer) rewind()          {}
