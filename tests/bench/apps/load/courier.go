// The courier of one delivery. It follows the class Tracker of floe.js, and has its constants.

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"time"
)

const (
	trackInterval = 100 * time.Millisecond
	postsMax      = 3
	overtakeAfter = 500 * time.Millisecond
	repostAfter   = 1500 * time.Millisecond
	retryFirst    = 250 * time.Millisecond
	retryMax      = time.Second
	patienceMax   = 2500 * time.Millisecond
	batchMax      = 100
	// The time from a post to its deadline, and until it can no longer be written.
	transit  = 3 * time.Second
	harmless = transit + 12*time.Second
	// The value has about 150 bytes.
	sampleFormat = `{"key":"%s","value":{"seq":%d,"lat":%.6f,"lon":%.6f,"kmh":%.1f,"hdg":%d,"accuracy_m":%.1f,"battery":%.2f,"order":%d,` +
		`"phase":"to_customer","left_m":%.1f},"sender":"%016x","sequence":%d,"taken_ms":%d},`
)

type sample struct {
	seq           int
	json          []byte
	postsInFlight int
	postedAt      time.Duration
}

type post struct {
	samples   []*sample
	startedAt time.Duration
	// The courier's patience when this post began.
	patience time.Duration
	// No other post could still be written when this one began.
	isFinal bool
	abandon context.CancelFunc

	// These belong to the post's goroutine until it reports the post as finished.
	connection *connection
	harmlessAt time.Duration
	answer     []byte
	err        error
}

type courier struct {
	*delivery
	sender uint64
	order  int64

	waiting []*sample
	newest  *sample
	// Whether the newest sample is certain to be the last in the log.
	isLast bool

	posts    []*post
	lastPost *post
	// This also counts the abandoned posts.
	unfinished int
	finished   chan *post
	idle       []*connection

	knowsTime              bool
	failedPosts            int
	patience               time.Duration
	nextPostAt, harmlessAt time.Duration
}

func newCourier(d *delivery) *courier {
	return &courier{delivery: d, sender: rand.Uint64(), order: rand.Int63n(1e14), isLast: true, finished: make(chan *post, postsMax)}
}

func (c *courier) ride(couriers *sync.WaitGroup) {
	defer couriers.Done()
	timer := time.NewTimer(0)
	end := seconds(c.seconds) + requestTimeout

	for next := c.first; (next < c.seconds || !c.isLast) && c.now() < end; {
		for ; next < c.seconds && c.dueAt(next) <= c.now(); next++ {
			c.take(next)
		}
		if samples := c.dueSamples(); len(samples) > 0 {
			c.start(samples)
		}

		wait := c.dueAt(next) - c.now()
		if next == c.seconds || (!c.isLast && wait > trackInterval) {
			wait = trackInterval
		}
		timer.Reset(wait)

		select {
		case p := <-c.finished:
			c.finish(p)
		case <-timer.C:
		}
	}
}

// The measurements are random, because equal values would flatter compression.
func (c *courier) take(seq int) {
	takenMs := c.began.Add(c.dueAt(seq)).UnixMilli()
	json := fmt.Appendf(nil, sampleFormat, c.Key, seq, 60.15+rand.Float64()/20, 24.9+rand.Float64()/10, 30*rand.Float64(), rand.Intn(360),
		20*rand.Float64(), rand.Float64(), c.order, 3000*rand.Float64(), c.sender, seq, takenMs)

	c.newest = &sample{seq: seq, json: json}
	c.waiting = append(c.waiting, c.newest)
	c.isLast = false
}

func (c *courier) isQuiet() bool { return c.unfinished == 0 && c.harmlessAt <= c.now() }

func (p *post) hasBacklog() bool { return len(p.samples) > 1 }

func (c *courier) dueSamples() []*sample {
	now := c.now()
	if c.isLast || now < c.nextPostAt {
		return nil
	}

	isOvertaking := slices.Contains(c.posts, c.lastPost)
	patience := overtakeAfter
	if len(c.posts) == postsMax {
		patience = repostAfter
	}
	if isOvertaking && now < c.lastPost.startedAt+max(patience, c.lastPost.patience) {
		return nil
	}

	var backlog []*sample
	if !isOvertaking || !slices.ContainsFunc(c.posts, (*post).hasBacklog) {
		for _, s := range c.waiting {
			if s != c.newest && s.postsInFlight == 0 && len(backlog) < batchMax-1 {
				backlog = append(backlog, s)
			}
		}
	}

	isDue := len(c.waiting) == 0 && c.isQuiet()
	if slices.Contains(c.waiting, c.newest) {
		isDue = c.newest.postsInFlight == 0 || now >= c.newest.postedAt+repostAfter
	}
	if !isDue && len(backlog) == 0 {
		return nil
	}
	return append(backlog, c.newest)
}

func (c *courier) start(samples []*sample) {
	if len(c.posts) == postsMax {
		kept := max(slices.IndexFunc(c.posts, (*post).hasBacklog), 0)
		abandoned := 0
		if kept == 0 {
			abandoned = 1
		}

		c.posts[abandoned].abandon()
		c.posts = slices.Delete(c.posts, abandoned, abandoned+1)
	}

	ctx, abandon := context.WithTimeout(context.Background(), requestTimeout)
	p := &post{samples: samples, startedAt: c.now(), patience: c.patience, isFinal: c.isQuiet(), abandon: abandon}
	if last := len(c.idle) - 1; last >= 0 {
		p.connection = c.idle[last]
		c.idle = c.idle[:last]
	}
	for _, s := range samples {
		s.postsInFlight++
		s.postedAt = p.startedAt
	}

	c.posts = append(c.posts, p)
	c.lastPost = p
	c.unfinished++
	c.nextPostAt = p.startedAt + trackInterval

	asksTime := !c.knowsTime
	go func() {
		p.err = c.send(ctx, p, asksTime)
		// A post that was abandoned or has timed out only sees its connection closed.
		if ctx.Err() != nil {
			p.err = ctx.Err()
		}
		c.finished <- p
	}()
}

// The servers run on this machine, so the request for their time only adds its cost.
func (d *delivery) send(ctx context.Context, p *post, asksTime bool) (err error) {
	if p.connection == nil {
		if p.connection, err = d.dial(ctx); err != nil {
			return err
		}
	}
	stop := context.AfterFunc(ctx, func() { p.connection.Close() })
	defer stop()

	if asksTime {
		if _, err := p.connection.exchange([]byte("GET /v1/time HTTP/1.1\r\nHost: localhost\r\n\r\n")); err != nil {
			return err
		}
	}

	var body []byte
	for _, s := range p.samples {
		body = append(body, s.json...)
	}
	request := fmt.Appendf(nil, "POST /v1/topics/positions/samples HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\nDeadline-Ms: %d\r\n"+
		"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n[%s]", d.Courier, time.Now().Add(transit).UnixMilli(), len(body)+1, body[:len(body)-1])

	p.harmlessAt = d.now() + harmless
	p.answer, err = p.connection.exchange(request)
	return err
}

func (c *courier) finish(p *post) {
	p.abandon()
	c.posts = slices.DeleteFunc(c.posts, func(other *post) bool { return other == p })
	c.unfinished--
	c.knowsTime = p.err == nil
	if !errors.Is(p.err, context.Canceled) && !errors.Is(p.err, context.DeadlineExceeded) {
		c.patience = min(2*(c.now()-p.startedAt), patienceMax)
	}
	for _, s := range p.samples {
		s.postsInFlight--
	}

	if p.err != nil {
		c.retryLater(p)
		return
	}

	c.acknowledge(p)
	c.idle = append(c.idle, p.connection)
	c.waiting = slices.DeleteFunc(c.waiting, func(s *sample) bool { return slices.Contains(p.samples, s) })
	if p == c.lastPost {
		c.failedPosts = 0
		c.isLast = p.isFinal && len(c.waiting) == 0
	}
}

func (c *courier) retryLater(p *post) {
	if !errors.Is(p.err, context.Canceled) {
		c.fail("post", p.err)
	}
	c.harmlessAt = max(c.harmlessAt, p.harmlessAt)

	// A browser notices that the idle connections of a killed server are closed.
	if p.connection != nil {
		p.connection.Close()
	}
	c.idle = slices.DeleteFunc(c.idle, func(idle *connection) bool { return idle.server != c.server.Load() })

	if p == c.lastPost {
		wait := max(min(retryFirst<<min(c.failedPosts, 8), retryMax), min(p.patience, c.patience))
		c.nextPostAt = c.now() + wait - time.Duration(rand.Int63n(int64(wait/2)))
		c.failedPosts++
	}
}

// A position keeps its first acknowledgement.
func (d *delivery) acknowledge(p *post) {
	d.mutex.Lock()
	defer d.mutex.Unlock()

	answer := p.answer
	for _, s := range p.samples {
		var partition, offset int
		partition, answer = numberAfter(answer, `"partition":`)
		offset, answer = numberAfter(answer, `"offset":`)

		if position := &d.positions[s.seq]; position.acknowledgedAt == 0 {
			position.partition = partition
			position.offset = offset
			position.acknowledgedAt = d.now()
		}
		d.acknowledged = max(d.acknowledged, s.seq)
	}
}
