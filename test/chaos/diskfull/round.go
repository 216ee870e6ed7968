package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// fillMode is how a round fills and frees the file system.
type fillMode string

const (
	byRecords fillMode = "records"
	byTopic   fillMode = "topic"
	byBallast fillMode = "ballast"
)

// filler is the topic that takes up space in byTopic rounds.
const filler = "filler"

const (
	// The disk counts as full once each producer has been rejected fullAfter times in a row.
	fullAfter = 3
	// resumeBatches is the number of new batches that each producer must store after space is
	// freed. It sends no more, so that the disk does not fill up again.
	resumeBatches = 5
	// startupSpace is the most that a start needs, in bytes: a page for each file that it writes,
	// and some for new files.
	startupSpace = 256 << 10
	// enoughFree exceeds the broker's low-water mark plus the resumed writes.
	enoughFree = 8 << 20
	// ballastDelay is the time under load before the ballast file is written.
	ballastDelay = 300 * time.Millisecond
	// keepFull is how long the ballast keeps taking freed space in every second ballast round, so
	// that it also takes the broker's reserve.
	keepFull = 300 * time.Millisecond
)

// round fills the file system once and frees it again.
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
	if err := c.await(ctx, resumeTimeout, "writes to resume", c.allStored); err != nil {
		return err
	}
	fmt.Fprintf(c.Out, "round %d/%d %s: full after %v with %s free%s, writes resumed %v after space was freed\n",
		number+1, c.cfg.rounds, mode, took.Round(time.Millisecond), mebibytes(free), started, time.Since(start).Round(time.Millisecond))
	return nil
}

// allow sets each raw producer's quota in batches, and franz-go's in records.
func (c *chaosTest) allow(batches int64) {
	for _, p := range c.producers {
		p.quota.allow(batches)
	}
	c.franz.quota.allow(batches)
}

// allStored reports whether every producer has used its quota and all of it is stored.
func (c *chaosTest) allStored() bool {
	for _, p := range c.producers {
		if !p.quota.used(p.stored.Load()) {
			return false
		}
	}
	return c.franz.quota.used(c.franz.stored.Load())
}

// prepareRound deletes the records of earlier rounds and, for byTopic, fills the second topic. The
// producers are idle meanwhile.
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
	if err := c.await(ctx, resumeTimeout, "deleted segments to be freed", c.hasFree(total*3/4)); err != nil {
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

// hasFree returns a condition that holds if at least bytes are free.
func (c *chaosTest) hasFree(bytes int64) func() bool {
	return func() bool {
		free, _, err := c.disk.space()
		if err != nil {
			c.Violate("%v", err) // ends the wait
		}
		return free >= bytes
	}
}

// addBallast takes all free space while the producers run.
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

// awaitFull waits until every raw producer is being rejected.
func (c *chaosTest) awaitFull(ctx context.Context) error {
	return c.await(ctx, fillTimeout, "the disk to fill up", func() bool {
		for _, p := range c.producers {
			if p.consecutive.Load() < fullAfter {
				return false
			}
		}
		return true
	})
}

// whileFull checks the guarantees that hold on a full disk.
func (c *chaosTest) whileFull(ctx context.Context) error {
	over := c.deadline(c.cfg.hold)
	for first := true; first || !over(); first = false {
		if status, err := c.Broker.Probe(ctx, "/readyz"); err != nil || status != http.StatusOK {
			c.Violate("/readyz on a full disk = %d, %v", status, err)
		}
		if err := c.ReadBack(ctx); err != nil {
			c.Violate("read while the disk is full: %v", err)
		}
		for _, p := range c.producers {
			if err := p.confirm(ctx); err != nil {
				c.Violate("retry of stored batches on a full disk: %v", err)
			}
		}
		select {
		case <-c.Broker.Done():
			return fmt.Errorf("broker exited unexpectedly on a full disk:\n%s", c.Broker.Output())
		case <-c.Violated():
			return harness.ErrViolated
		case <-ctx.Done():
			return ctx.Err()
		default:
		}
	}
	return nil
}

// startTimeout is the time after which a start on a disk full of ballast counts as waiting for
// space.
const startTimeout = 5 * time.Second

// kill sends SIGKILL and restarts the broker on the full disk. If ballast has taken every byte,
// startup cannot write. The broker must then wait, and work once there is space.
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
		limited, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		waiting = limited
	}
	_, err = c.AwaitReady(waiting)
	if err != nil && waiting.Err() != nil && c.hasFree(startupSpace+1)() {
		_, err = c.AwaitReady(ctx) // there is enough space, so the start may just be slow
	}
	if err == nil {
		return ", killed and restarted", c.awaitFull(ctx)
	}
	select {
	case <-c.Broker.Done():
		return "", fmt.Errorf("broker exited during its start on a full disk: %w", err)
	default:
	}
	free, _, spaceErr := c.disk.space()
	if mode != byBallast || free > startupSpace || spaceErr != nil {
		return "", fmt.Errorf("start on a full disk with %d bytes free: %w", free, errors.Join(err, spaceErr))
	}
	return ", killed, startup waited for space", nil
}

// free frees space according to the fill mode.
func (c *chaosTest) free(ctx context.Context, mode fillMode) error {
	if mode == byBallast {
		if err := c.disk.removeBallast(); err != nil {
			return err
		}
		if c.hasFree(enoughFree)() {
			return nil
		}
		// The producers took most of the space before the ballast did, so delete records too.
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

// trim waits for the consumer to catch up and then deletes all records.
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
			c.Violate("%v: DeleteRecords before %d returned log start offset %d", p, end, logStart)
		}
		p.ConfirmedStart.Store(int64(logStart))
	}
	return nil
}

// verify restarts the broker gracefully, confirms the recent batches, and reads back and checks the
// log.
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
	fmt.Fprintf(c.Out, "rounds %d, raw batches %d, rejections %d, franz-go records %d, seed %d\n%v\n",
		c.cfg.rounds, batches, rejections, c.franz.stored.Load(), c.cfg.seed, sum)
	switch {
	case !sum.OK():
		return errors.New("history check failed")
	case rejections == 0 && c.Err() == nil:
		return errors.New("inconclusive: no batch was rejected")
	}
	return nil
}
