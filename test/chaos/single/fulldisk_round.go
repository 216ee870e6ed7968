package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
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
func (d *diskFault) round(ctx context.Context, number int) error {
	mode := []fillMode{byRecords, byTopic, byBallast}[number%3]
	killed := number%2 == 1
	if err := d.prepareRound(ctx, mode); err != nil {
		return err
	}

	start := time.Now()
	d.allow(math.MaxInt32)
	if mode == byBallast {
		if err := d.addBallast(ctx, number%4 >= 2); err != nil {
			return err
		}
	}
	if err := d.awaitFull(ctx); err != nil {
		return err
	}
	took := time.Since(start)
	free, _, err := d.disk.space()
	if err != nil {
		return err
	}

	if err := d.whileFull(ctx); err != nil {
		return err
	}
	started := ""
	if killed {
		if started, err = d.kill(ctx, mode); err != nil {
			return err
		}
	}

	d.allow(resumeBatches)
	if err := d.free(ctx, mode); err != nil {
		return err
	}
	start = time.Now()
	if err := d.await(ctx, resumeTimeout, "writes to resume", d.allStored); err != nil {
		return err
	}

	fmt.Fprintf(d.Out, "round %d/%d %s: full after %v with %s free%s, writes resumed %v after space was freed\n",
		number+1, d.cfg.rounds, mode, took.Round(time.Millisecond), mebibytes(free), started,
		time.Since(start).Round(time.Millisecond))
	return nil
}

// allow sets each raw producer's quota in batches, and franz-go's in records.
func (d *diskFault) allow(batches int64) {
	for _, p := range d.producers {
		p.quota.allow(batches)
	}
	d.franzQuota.allow(batches)
}

// allStored reports whether every producer has used its quota and all of it is stored.
func (d *diskFault) allStored() bool {
	for _, p := range d.producers {
		if !p.quota.used(p.stored.Load()) {
			return false
		}
	}
	return d.franzQuota.used(d.franz.Acknowledged.Load())
}

// prepareRound deletes the records of earlier rounds and, for byTopic, fills the second topic. The
// producers are idle meanwhile.
func (d *diskFault) prepareRound(ctx context.Context, mode fillMode) error {
	conn, closeConn, err := d.dial()(ctx)
	if err != nil {
		return err
	}
	defer closeConn()

	if err := d.trim(ctx, conn); err != nil {
		return err
	}
	_, total, err := d.disk.space()
	if err != nil {
		return err
	}
	if err := d.await(ctx, resumeTimeout, "deleted segments to be freed", d.hasFree(total*3/4)); err != nil {
		return err
	}

	if mode != byTopic {
		return nil
	}
	topic, err := rawtest.CreateTopic(conn, filler, 1)
	if err != nil {
		return err
	}
	record := make([]byte, 256<<10)
	for first, enough := true, d.hasFree(total/2); first || enough(); first = false {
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
func (d *diskFault) hasFree(bytes int64) func() bool {
	return func() bool {
		free, _, err := d.disk.space()
		if err != nil {
			d.Violate("%v", err) // ends the wait
		}
		return free >= bytes
	}
}

// addBallast takes all free space while the producers run.
func (d *diskFault) addBallast(ctx context.Context, greedy bool) error {
	if err := d.Wait(ctx, ballastDelay); err != nil {
		return err
	}
	if greedy {
		return d.disk.fillWithBallast(keepFull)
	}
	return d.disk.fillWithBallast(0)
}

// awaitFull waits until every raw producer is being rejected.
func (d *diskFault) awaitFull(ctx context.Context) error {
	return d.await(ctx, fillTimeout, "the disk to fill up", func() bool {
		for _, p := range d.producers {
			if p.consecutive.Load() < fullAfter {
				return false
			}
		}
		return true
	})
}

// whileFull checks the guarantees that hold on a full disk.
func (d *diskFault) whileFull(ctx context.Context) error {
	end := time.Now().Add(d.cfg.hold)
	for first := true; first || time.Now().Before(end); first = false {
		if status, err := d.broker().Probe(ctx, "/readyz"); err != nil || status != http.StatusOK {
			d.Violate("/readyz on a full disk = %d, %v", status, err)
		}
		if err := d.readBack(ctx); err != nil {
			d.Violate("read while the disk is full: %v", err)
		}
		if err := d.confirm(ctx); err != nil {
			d.Violate("retry of stored batches on a full disk: %v", err)
		}

		if err := d.Wait(ctx, pollInterval); err != nil {
			return fmt.Errorf("on a full disk: %w", err)
		}
	}
	return nil
}

// startTimeout is the time after which a start on a disk full of ballast counts as waiting for
// space.
const startTimeout = 5 * time.Second

// kill sends SIGKILL and restarts the broker on the full disk. If ballast has taken every byte,
// startup cannot write. The broker must then wait, and work once there is space.
func (d *diskFault) kill(ctx context.Context, mode fillMode) (started string, err error) {
	if err := d.broker().Kill(); err != nil {
		return "", err
	}
	for _, p := range d.producers {
		p.consecutive.Store(0)
	}
	if err := d.start(); err != nil {
		return "", err
	}

	waiting := ctx
	if mode == byBallast {
		limited, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		waiting = limited
	}
	err = d.AwaitReady(waiting, d.node)
	if err != nil && waiting.Err() != nil && d.hasFree(startupSpace+1)() {
		err = d.AwaitReady(ctx, d.node) // there is enough space, so the start may just be slow
	}
	if err == nil {
		return ", killed and restarted", d.awaitFull(ctx)
	}

	if d.broker().Exited() {
		return "", fmt.Errorf("broker exited during its start on a full disk: %w", err)
	}
	free, _, spaceErr := d.disk.space()
	if mode != byBallast || free > startupSpace || spaceErr != nil {
		return "", fmt.Errorf("start on a full disk with %d bytes free: %w", free, errors.Join(err, spaceErr))
	}
	return ", killed, startup waited for space", nil
}

// free frees space according to the fill mode.
func (d *diskFault) free(ctx context.Context, mode fillMode) error {
	if mode == byBallast {
		if err := d.disk.removeBallast(); err != nil {
			return err
		}
		if d.hasFree(enoughFree)() {
			return nil
		}
		// The producers took most of the space before the ballast did, so delete records too.
	}
	conn, closeConn, err := d.dial()(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	if mode == byTopic {
		return conn.DeleteTopic(filler)
	}
	return d.trim(ctx, conn)
}

// trim waits for the consumer to catch up and then deletes all records.
func (d *diskFault) trim(ctx context.Context, conn *rawclient.Client) error {
	for i, p := range d.Partitions {
		_, end, err := conn.Offsets(p.Topic, p.Index)
		if err != nil {
			return err
		}
		consumed := func() bool { return d.consumer.Position(i) >= end }
		if err := d.await(ctx, resumeTimeout, "the consumer", consumed); err != nil {
			return err
		}
		if err := d.deleteRecords(conn, p, end); err != nil {
			return err
		}
	}
	return nil
}
