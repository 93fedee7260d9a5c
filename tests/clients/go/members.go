// The group members of the franz-go driver. Each runs on its own goroutine between "member_start" and "member_stop".

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

type member struct{ *request }

func (d *driver) startMember(r *request) {
	running, stop := context.WithCancel(context.Background())
	d.members[r.Member] = stop

	m := member{r}
	run := m.consume
	if r.TransactionalID != "" {
		run = m.copy
	}

	go func() {
		if err := run(running, d); err != nil {
			m.report("failed", err.Error())
			return
		}
		m.report("closed", nil)
	}()
}

func (m member) report(kind string, detail any) {
	event(fields{"member": m.Member, "kind": kind, "detail": detail})
}

func (m member) reportRecords(kind string, records []*kgo.Record) {
	positions := make([][2]int64, len(records))
	for place, one := range records {
		positions[place] = [2]int64{int64(one.Partition), one.Offset}
	}
	m.report(kind, positions)
}

func (m member) reportPartitions(kind string) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
		m.report(kind, append([]int32{}, partitions[m.Topic]...))
	}
}

func (m member) options(more ...kgo.Opt) []kgo.Opt {
	balancer := kgo.RangeBalancer()
	if m.Cooperative {
		balancer = kgo.CooperativeStickyBalancer()
	}

	options := inGroup(m.request,
		kgo.Balancers(balancer), kgo.HeartbeatInterval(milliseconds(m.HeartbeatMs)), kgo.SessionTimeout(milliseconds(m.SessionMs)))
	// With such frequent heartbeats, the default of 20 retries would not outlast a slow failover.
	options = append(options, kgo.RequestRetries(1000), kgo.RetryTimeout(2*time.Minute))
	if m.InstanceID != "" {
		options = append(options, kgo.InstanceID(m.InstanceID))
	}
	return append(options, more...)
}

// isConnectionError tells whether a node could not be reached. The client does not always retry a FindCoordinator after that.
func isConnectionError(err error) bool {
	_, isNetwork := errors.AsType[*net.OpError](err)
	_, isClosed := errors.AsType[*kgo.ErrFirstReadEOF](err)
	return isNetwork || isClosed
}

func (m member) reportRefusal(err error) {
	detail := fields{"code": code(err), "message": err.Error()}
	if isConnectionError(err) {
		detail["code"] = kerr.NetworkException.Code
	}
	m.report("refused", detail)
}

// memberError ignores the errors that the client reports before it joins again. A broker that converts a group can end a waiting
// JoinGroup with REBALANCE_IN_PROGRESS.
func memberError(fetches kgo.Fetches) error {
	for _, failed := range fetches.Errors() {
		if !errors.Is(failed.Err, kerr.RebalanceInProgress) && !isConnectionError(failed.Err) {
			return failed.Err
		}
	}
	return nil
}

func (m member) consume(running context.Context, d *driver) error {
	client, err := d.client(m.options(
		kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(), kgo.OnPartitionsAssigned(m.reportPartitions("assigned")),
		kgo.OnPartitionsRevoked(m.reportPartitions("revoked")), kgo.OnPartitionsLost(m.reportPartitions("revoked")))...)
	if err != nil {
		return err
	}
	defer client.CloseAllowingRebalance()

	for {
		fetches := client.PollFetches(running)
		if running.Err() != nil {
			return nil
		}
		if err := memberError(fetches); err != nil {
			return err
		}

		records := fetches.Records()
		m.reportRecords("read", records)
		if err := client.CommitRecords(context.Background(), records...); err != nil {
			m.reportRefusal(err)
		} else {
			m.reportRecords("committed", records)
		}
		client.AllowRebalance()
	}
}

// copy reports only its commits. A transactional session rebalances during a transaction, which it then aborts, and calls
// OnPartitionsRevoked only once until then.
func (m member) copy(running context.Context, d *driver) error {
	options, err := d.options(m.options(
		kgo.TransactionalID(m.TransactionalID), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ProducerLinger(0))...)
	if err != nil {
		return err
	}

	session, err := kgo.NewGroupTransactSession(options...)
	if err != nil {
		return err
	}
	defer session.Close()

	for {
		fetches := session.PollFetches(running)
		if running.Err() != nil {
			return nil
		}
		if err := memberError(fetches); err != nil {
			return err
		}

		if err := m.transact(session, fetches.Records()); err != nil {
			return err
		}
	}
}

func (m member) transact(session *kgo.GroupTransactSession, records []*kgo.Record) error {
	if err := session.Begin(); err != nil {
		return err
	}

	copies := make([]*kgo.Record, len(records))
	for place, one := range records {
		copies[place] = &kgo.Record{Topic: m.Output, Value: fmt.Appendf(nil, "%d:%d", one.Partition, one.Offset)}
	}
	if err := session.ProduceSync(context.Background(), copies...).FirstErr(); err != nil {
		return err
	}

	isCommitted, err := session.End(context.Background(), kgo.TryCommit)
	if isCommitted {
		m.reportRecords("committed", records)
	}

	// After this error, the session has aborted the transaction and has returned to the committed offsets.
	if err != nil && strings.HasPrefix(err.Error(), "unable to commit transaction offsets") {
		m.reportRefusal(err)
		return nil
	}
	return err
}
