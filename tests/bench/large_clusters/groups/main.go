// Members runs one consumer group through a rolling restart, and measures how long its partitions pause.
//
// Halfway through, it prints {"kill": NODE} for the group's coordinator, and continues after a line on its standard input.
// Its last line is the result (see summary). It exits with 1 if a member fails, or if the ledger finds a violation.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"log"
	"os"
	"slices"
	"sync"
	"time"
)

const (
	topic = "rolling"
	// The time from a member's exit to the start of its successor.
	podStart = time.Second
	// The members of a batch stop and start at this distance from each other.
	stagger = 4 * time.Millisecond
	// The limit of each step, such as the restart of one batch.
	stepLimit = 3 * time.Minute
)

var (
	bootstrap      = flag.String("bootstrap", "", "the brokers' addresses, separated by commas")
	protocol       = flag.String("protocol", "", "classic or consumer")
	size           = flag.Int("members", 0, "the number of members, and of partitions")
	batchSize      = flag.Int("batch", 0, "the number of members that restart together")
	commitInterval = flag.Duration("commit-interval", time.Second, "the time between a member's commits")
)

type deployment struct {
	group   *group
	members []*member
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if *size < 1 || *batchSize < 1 || !slices.Contains([]string{"classic", "consumer"}, *protocol) {
		log.Fatal("-members, -batch and -protocol are required")
	}

	cluster := connectAdmin()
	d := deployment{group: cluster.prepareGroup(), members: make([]*member, *size)}
	staggered(d.members, func(slot int) { d.members[slot] = startMember(d.group) })
	d.awaitReady(d.members)

	ledger := d.group.ledger
	ledger.begin()
	batches := slices.Collect(slices.Chunk(d.members, *batchSize))
	for index, batch := range batches {
		var restarting sync.WaitGroup
		restarting.Go(func() { d.restart(batch) })

		if index == len(batches)/2 {
			// By then, the batch has stopped and half of its successors have started.
			time.Sleep(podStart + stagger*time.Duration(len(batch)/2))
			kill(cluster.coordinator(d.group.name))
		}

		restarting.Wait()
		d.awaitReady(batch)
	}

	d.awaitReady(d.members)
	finished := time.Now()
	await("every partition has committed again", func() bool { return ledger.haveAllCommittedSince(finished) })
	emit(ledger.summarize(finished))
}

func (d *deployment) restart(batch []*member) {
	staggered(batch, func(slot int) {
		batch[slot].stop()
		time.Sleep(podStart)
		batch[slot] = startMember(d.group)
	})
}

// awaitReady is the readiness probe: a member is ready while it owns a partition for which it has committed.
func (d *deployment) awaitReady(members []*member) {
	await("the members are ready", func() bool { return d.group.ledger.areAllReady(members) })
}

func staggered(members []*member, action func(slot int)) {
	var actions sync.WaitGroup
	for slot := range members {
		actions.Go(func() { action(slot) })
		time.Sleep(stagger)
	}
	actions.Wait()
}

func await(what string, isDone func() bool) {
	deadline := time.Now().Add(stepLimit)
	for !isDone() {
		if time.Now().After(deadline) {
			log.Fatalf("timed out after %v waiting until %s", stepLimit, what)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func kill(node int32) {
	emit(map[string]int32{"kill": node})
	if _, err := bufio.NewReader(os.Stdin).ReadString('\n'); err != nil {
		log.Fatalf("node %d was not killed: %v", node, err)
	}
}

func emit(line any) {
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		log.Fatal(err)
	}
}
