package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"time"

	"github.com/oncemq/oncemq/internal/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// way is how the file system becomes full, and gets space again.
type fillMode string

const (
	byRecords fillMode = "records"
	byTopic   fillMode = "topic"
	byBallast fillMode = "ballast"
)

// filler is the topic that takes space in rounds of byTopic.
const filler = "filler"

const (
	// fullAfter is how often in a row each producer is refused before the disk counts as full.
	fullAfter = 3
	// goOnBatches is how many new batches each producer must have stored before writing counts as going on. They are all
	// that it sends then, so that the disk does not become full again in between.
	resumeBatches = 5
	// nothingFree is what a start needs at most: a page for each of the files that it writes to, and some for new ones.
	startupSpace = 256 << 10
	// enoughFree is more than the low-water mark and what everybody writes then.
	enoughFree = 8 << 20
	// loadFor is how long the load runs before the stranger comes.
	ballastDelay = 300 * time.Millisecond
	// greedFor is how long the stranger takes what becomes free, in every second of its rounds: nothing of the reserve
	// is left then.
	keepFull = 300 * time.Millisecond
)

// round has the file system become full once and get space again.
func (c *chaosTest) round(ctx context.Context, number int) error {
	mode := []fillMode{byRecords, byTopic, byBallast}[number%3]
	killed := number%2 == 1
	if err := c.prepareRound(ctx, mode); err != nil {
		return err
	}
	start := time.Now()
	c.allow(math.MaxInt32)
	if mode == byBallast {
		if err := c.addBallast(ctx, number%4 >= 2); err != nil {
			return err
		}
	}
	if err := c.awaitFull(ctx); err != nil {
		return err
	}
	took := time.Since(start)
	free, _, err := c.disk.space()
	if err != nil {
		return err
	}
	if err := c.whileFull(ctx); err != nil {
		return err
	}
	started := ""
	if killed {
		if started, err = c.kill(ctx, mode); err != nil {
			return err
		}
	}
	c.allow(resumeBatches)
	if err := c.free(ctx, mode); err != nil {
		return err
	}
	start = time.Now()
	if err := c.await(ctx, resumeTimeout, "everybody to write again", c.allStored); err != nil {
		return err
	}
	fmt.Fprintf(c.Out, "round %d/%d %s: full after %v with %s free%s, everybody writes again %v after there is space\n",
		number+1, c.cfg.rounds, mode, took.Round(time.Millisecond), mebibytes(free), started, time.Since(start).Round(time.Millisecond))
	return nil
}

// allow lets each producer make so many new batches from now on, and franz-go as many records.
func (c *chaosTest) allow(batches int64) {
	for _, p := range c.producers {
		p.quota.allow(batches)
	}
	c.franz.quota.allow(batches)
}

// allStored says whether everybody has made what it may make, and all of it is stored.
func (c *chaosTest) allStored() bool {
	for _, p := range c.producers {
		if !p.quota.used(p.stored.Load()) {
			return false
		}
	}
	return c.franz.quota.used(c.franz.stored.Load())
}

// makeRoom deletes what was read in earlier rounds, so that there is something to fill. Nobody produces.
func (c *chaosTest) prepareRound(ctx context.Context, mode fillMode) error {
	conn, closeConn, err := c.Dial(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	if err := c.trim(ctx, conn); err != nil {
		return err
	}
	_, total, err := c.disk.space()
	if err != nil {
		return err
	}
	if err := c.await(ctx, resumeTimeout, "the space of what was deleted", c.hasFree(total*3/4)); err != nil {
		return err
	}
	if mode != byTopic {
		return nil
	}
	topic, err := conn.CreateTopic(filler, 1)
	if err != nil {
		return err
	}
	record := make([]byte, 256<<10)
	for first, enough := true, c.hasFree(total/2); first || enough(); first = false {
		a, err := conn.Produce(rawclient.ProduceVersion, topic, 0, rawclient.Plain(record).Bytes())
		if err != nil {
			return err
		}
		if a.Code != 0 || first && a.Base != 0 {
			return fmt.Errorf("fill topic %s: error code %d %s, offset %d", filler, a.Code, a.Text, a.Base)
		}
	}
	return nil
}

// hasFree returns whether there are so many bytes of free space.
func (c *chaosTest) hasFree(bytes int64) func() bool {
	return func() bool {
		free, _, err := c.disk.space()
		if err != nil {
			c.Violate("%v", err) // it ends the wait
		}
		return free >= bytes
	}
}

// stranger takes all free space while the producers run.
func (c *chaosTest) addBallast(ctx context.Context, greedy bool) error {
	if err := c.await(ctx, ballastDelay+resumeTimeout, "load", c.deadline(ballastDelay)); err != nil {
		return err
	}
	if greedy {
		return c.disk.fillWithBallast(keepFull)
	}
	return c.disk.fillWithBallast(0)
}

func (c *chaosTest) deadline(wait time.Duration) func() bool {
	end := time.Now().Add(wait)
	return func() bool { return time.Now().After(end) }
}

// awaitFull waits until each raw producer is refused.
func (c *chaosTest) awaitFull(ctx context.Context) error {
	return c.await(ctx, fillTimeout, "a disk that is full for everybody", func() bool {
		for _, p := range c.producers {
			if p.consecutive.Load() < fullAfter {
				return false
			}
		}
		return true
	})
}

// whileFull checks what must hold as long as the disk is full.
func (c *chaosTest) whileFull(ctx context.Context) error {
	over := c.deadline(c.cfg.hold)
	for first := true; first || !over(); first = false {
		if status, err := c.Broker.Probe(ctx, "/readyz"); err != nil || status != http.StatusOK {
			c.Violate("a full disk makes /readyz answer %d, %v", status, err)
		}
		if err := c.ReadBack(ctx); err != nil {
			c.Violate("read while the disk is full: %v", err)
		}
		for _, p := range c.producers {
			if err := p.confirm(ctx); err != nil {
				c.Violate("send again what is stored while the disk is full: %v", err)
			}
		}
		select {
		case <-c.Broker.Done():
			return fmt.Errorf("the broker ended by itself on a full disk:\n%s", c.Broker.Output())
		case <-c.Violated():
			return harness.ErrViolated
		case <-ctx.Done():
			return ctx.Err()
		default:
		}
	}
	return nil
}

// startedWithin is how long a start may take where a stranger has taken everything, before it counts as one that waits.
const startTimeout = 5 * time.Second

// kill ends the broker with SIGKILL and starts it on the full disk. Where a stranger has taken everything to the last byte, a
// start cannot write what it must: it may wait for room, or say so and end, and it must work once there is space.
func (c *chaosTest) kill(ctx context.Context, mode fillMode) (started string, err error) {
	if err := c.Broker.Kill(); err != nil {
		return "", err
	}
	for _, p := range c.producers {
		p.consecutive.Store(0)
	}
	if err := c.Start(settings); err != nil {
		return "", err
	}
	waiting := ctx
	if mode == byBallast {
		bounded, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		waiting = bounded
	}
	_, err = c.AwaitReady(waiting)
	if err != nil && waiting.Err() != nil && c.hasFree(startupSpace+1)() {
		_, err = c.AwaitReady(ctx) // there is enough space, so the start may just be slow
	}
	if err == nil {
		return ", killed and started again", c.awaitFull(ctx)
	}
	select {
	case <-c.Broker.Done():
	default:
		free, _, spaceErr := c.disk.space()
		if mode != byBallast || free > startupSpace || spaceErr != nil {
			return "", fmt.Errorf("start on a full disk with %d bytes free: %w", free, errors.Join(err, spaceErr))
		}
		return ", killed, and the start waits for space", nil
	}
	code, waitErr := c.Broker.Wait(ctx)
	if mode != byBallast || code != 1 || waitErr != nil {
		return "", fmt.Errorf("start on a full disk: exit code %d: %w", code, err)
	}
	return ", killed, and no start possible before there was space", nil
}

// free makes space.
func (c *chaosTest) free(ctx context.Context, mode fillMode) error {
	if mode == byBallast {
		if err := c.disk.removeBallast(); err != nil {
			return err
		}
		select {
		case <-c.Broker.Done():
			if err := c.startReady(ctx); err != nil {
				return err
			}
		default:
		}
		if c.hasFree(enoughFree)() {
			return nil
		}
		// The load was quicker than the stranger, who found little to take.
	}
	conn, closeConn, err := c.Dial(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	if mode == byTopic {
		return conn.DeleteTopic(filler)
	}
	return c.trim(ctx, conn)
}

// trim deletes everything that the consumer has read, after it has read everything.
func (c *chaosTest) trim(ctx context.Context, conn *rawclient.Client) error {
	for i, p := range c.Partitions {
		_, end, err := conn.Offsets(p.Topic, p.Index)
		if err != nil {
			return err
		}
		if err := c.await(ctx, resumeTimeout, "the consumer", func() bool { return c.reader.Position(i) >= end }); err != nil {
			return err
		}
		p.RequestedStart.Store(int64(end))
		logStart, err := conn.DeleteRecords(p.Topic, p.Index, end)
		if err != nil {
			return err
		}
		if logStart != end {
			c.Violate("%v: DeleteRecords before %d was answered with log start %d", p, end, logStart)
		}
		p.ConfirmedStart.Store(int64(logStart))
	}
	return nil
}

// verdict stops the broker in good order, starts it once more, has what was stored last confirmed, reads everything back
// and judges it.
func (c *chaosTest) verify(ctx context.Context) error {
	if err := c.Stop(ctx); err != nil {
		return err
	}
	if err := c.startReady(ctx); err != nil {
		return err
	}
	var batches, rejections int64
	for _, p := range c.producers {
		if err := p.confirm(ctx); err != nil {
			return err
		}
		batches, rejections = batches+p.stored.Load(), rejections+p.rejections.Load()
	}
	if err := c.ReadBack(ctx); err != nil {
		return err
	}
	sum := c.Check()
	fmt.Fprintf(c.Out, "rounds %d, batches of raw producers %d, refusals %d, records of franz-go %d, seed %d\n%v\n",
		c.cfg.rounds, batches, rejections, c.franz.stored.Load(), c.cfg.seed, sum)
	switch {
	case !sum.OK():
		return errors.New("the log is not what was sent")
	case rejections == 0 && c.Err() == nil:
		return errors.New("nothing was ever refused: this run proves nothing")
	}
	return nil
}
