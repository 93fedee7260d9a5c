// Driver of kafka-go (see protocol.go). It has only the requests that the checks of an undo need.

package main

import (
	"context"
	"strconv"
	"time"

	"github.com/segmentio/kafka-go"
)

type kafkaGoDriver struct{ seeds []string }

func (d kafkaGoDriver) answer(r *request, lines <-chan *request) (fields, error) {
	switch r.Op {
	case "about":
		return fields{"version": version("github.com/segmentio/kafka-go")}, nil
	case "stream":
		return nil, d.stream(r)
	case "follow":
		return nil, d.follow(untilLeave(lines), r)
	}
	return nil, lacks("has no " + r.Op)
}

func (d kafkaGoDriver) stream(r *request) error {
	place := 0
	balancer := kafka.BalancerFunc(func(kafka.Message, ...int) int { return place % int(r.Partitions) })
	writer := &kafka.Writer{Addr: kafka.TCP(d.seeds...), Topic: r.Topic, Balancer: balancer, RequiredAcks: kafka.RequireAll, BatchSize: 1}

	for ; place < r.Count; place++ {
		reportDelivery(place, writer.WriteMessages(context.Background(), kafka.Message{Value: []byte(strconv.Itoa(place))}))
		time.Sleep(milliseconds(r.IntervalMs))
	}
	return writer.Close()
}

// follow always commits each record, because that is the client's default.
func (d kafkaGoDriver) follow(running context.Context, r *request) error {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: d.seeds, GroupID: r.Group, Topic: r.Topic})

	for running.Err() == nil {
		message, err := reader.ReadMessage(running)
		if err != nil {
			reportError(err)
			continue
		}
		reportRecord(int32(message.Partition), message.Offset, message.Value)
	}
	return reader.Close()
}
