// Driver of Sarama (see protocol.go). It has only the requests that the checks of an undo need.

package main

import (
	"context"
	"strconv"
	"time"

	"github.com/IBM/sarama"
)

const errorBackoff = 500 * time.Millisecond

type saramaDriver struct{ seeds []string }

func (d saramaDriver) answer(r *request, lines <-chan *request) (fields, error) {
	switch r.Op {
	case "about":
		return fields{"version": version("github.com/IBM/sarama")}, nil
	case "stream":
		return nil, d.stream(r)
	case "follow":
		return nil, d.follow(untilLeave(lines), r)
	}
	return nil, lacks("has no " + r.Op)
}

func (d saramaDriver) stream(r *request) error {
	config := sarama.NewConfig()
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner

	producer, err := sarama.NewSyncProducer(d.seeds, config)
	if err != nil {
		return err
	}
	defer producer.Close()

	for place := range r.Count {
		message := &sarama.ProducerMessage{Topic: r.Topic, Partition: int32(place) % r.Partitions, Value: sarama.StringEncoder(strconv.Itoa(place))}
		_, _, err := producer.SendMessage(message)
		reportDelivery(place, err)
		time.Sleep(milliseconds(r.IntervalMs))
	}
	return nil
}

func (d saramaDriver) follow(running context.Context, r *request) error {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = !r.CommitsEachPoll

	group, err := sarama.NewConsumerGroup(d.seeds, r.Group, config)
	if err != nil {
		return err
	}
	defer group.Close()

	// Each call lasts for one generation of the group.
	for running.Err() == nil {
		if err := group.Consume(running, []string{r.Topic}, saramaHandler{r.CommitsEachPoll}); err != nil {
			reportError(err)
			time.Sleep(errorBackoff)
		}
	}
	return nil
}

type saramaHandler struct{ commitsEachPoll bool }

func (saramaHandler) Setup(sarama.ConsumerGroupSession) error { return nil }

func (saramaHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h saramaHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		reportRecord(message.Partition, message.Offset, message.Value)
		session.MarkMessage(message, "")

		if h.commitsEachPoll && len(claim.Messages()) == 0 {
			session.Commit()
		}
	}
	return nil
}
