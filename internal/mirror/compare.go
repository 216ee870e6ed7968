package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/mirror/mirrorrules"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// This file reads the records that a check compares. The partitions of a checker share their
// fetches.

// compare compares the logs below an offset, and calls done for each check.
func (r checker) compare(ctx context.Context, checks []*check, below func(*check) batch.Offset, done func(*check)) {
	if len(checks) == 0 {
		return
	}
	mirrorLeader := checks[0].mirrorLeader
	sourceLeader := checks[0].sourceLeader

	scans := &scanQueues{decompressor: record.NewDecompressor(record.WindowMax)}
	for _, k := range checks {
		c := logComparison{check: k, below: below(k), scans: scans, done: done}
		c.findLastRecord()
	}

	// Each scan queues the next step of its comparison. The slow ones wait until all others are done.
	for len(scans.mirror) > 0 || len(scans.source) > 0 {
		var slowOnMirror, slowOnSource []*scan
		for len(scans.mirror) > 0 || len(scans.source) > 0 {
			onMirror := scans.mirror
			scans.mirror = nil
			slowOnMirror = append(slowOnMirror, r.destination.scan(ctx, mirrorLeader.node, onMirror)...)

			onSource := scans.source
			scans.source = nil
			slowOnSource = append(slowOnSource, r.source.scan(ctx, sourceLeader.node, onSource)...)
		}

		r.destination.scanSlowly(ctx, mirrorLeader.address, slowOnMirror)
		r.source.scanSlowly(ctx, sourceLeader.address, slowOnSource)
	}
}

// scanQueues are the next reads of the comparisons that run together.
type scanQueues struct {
	mirror, source []*scan
	decompressor   *record.Decompressor
}

// logComparison has the steps that compare a mirror's log with its source's below an offset.
type logComparison struct {
	*check
	below batch.Offset
	scans *scanQueues
	done  func(*check)
}

func (c logComparison) findLastRecord() {
	tail := mirrorrules.NewTail(c.start, c.below, c.scans.decompressor)
	c.readMirror(tail, func() { c.compareWithSource(tail) })
}

func (c logComparison) compareWithSource(tail *mirrorrules.Tail) {
	rules := tail.Compare(c.sourceStart, c.compacted)

	// The source may be far ahead, and usually only the one batch is needed.
	c.readSource(rules, tail.BatchSize()+1<<10, func() {
		switch {
		case !rules.Inconclusive():
			c.finish(nil)
		case c.below == c.diverged:
			c.finish(obstaclef("the source had diverged from the mirror below offset %d, and has removed the record to compare", c.below))
		default:
			c.compareEarlierRecord(rules.Reverse(c.sourceStart))
		}
	})
}

func (c logComparison) compareEarlierRecord(onSource *mirrorrules.Tail) {
	c.readSource(onSource, scanBytes, func() {
		c.readMirror(onSource.CompareRecord(), func() { c.finish(nil) })
	})
}

func (c logComparison) readMirror(r reader, next func()) {
	from := read{At: c.at, TopicID: c.mirror.ID, Epoch: c.mirrorLeader.epoch, BytesMax: scanBytes}
	c.scans.mirror = append(c.scans.mirror, &scan{reader: r, read: from, done: func(err error) {
		if is[recordclient.BadBatchError](err) {
			err = fmt.Errorf("read the mirror: %w", err)
		}
		c.proceed(err, next)
	}})
}

func (c logComparison) readSource(r reader, bytesMax int, next func()) {
	from := read{At: c.at, TopicID: c.mirror.Source.Topic, Epoch: c.sourceLeader.epoch, BytesMax: bytesMax}
	c.scans.source = append(c.scans.source, &scan{reader: r, read: from, done: func(err error) { c.proceed(err, next) }})
}

func (c logComparison) proceed(err error, next func()) {
	if err != nil {
		c.finish(err)
	} else {
		next()
	}
}

func (c logComparison) finish(err error) {
	switch {
	case is[mirrorrules.DivergedError](err):
		c.diverged = c.below
	case err == nil && c.below == c.diverged:
		c.diverged = 0
	}
	c.err = err
	c.done(c.check)
}

// scanBytes is the usual limit for one partition in a fetch of a check.
const scanBytes = 1 << 20

// reader is a mirrorrules.Tail or a mirrorrules.LogComparison.
type reader interface {
	Next() batch.Offset
	Done() bool
	Add(recordclient.Response) error
}

// scan reads a partition until its reader is done.
type scan struct {
	reader reader
	read   read
	done   func(error)
}

// next returns the read with which the scan continues.
func (s *scan) next() read {
	r := s.read
	r.Offset = s.reader.Next()
	return r
}

// add takes the result of that read.
func (s *scan) add(r *read) (progressed bool) {
	s.read.Err = r.Err
	if r.Err == nil {
		s.read.Err = s.reader.Add(r.Response)
	}

	progressed = s.reader.Next() != r.Offset
	if progressed {
		s.read.BytesMax = max(s.read.BytesMax, scanBytes)
	}
	return progressed
}

// scan completes scans of partitions that one node leads. It does not wait for records, and returns
// the scans whose records the node withholds, for scanSlowly.
func (c *cluster) scan(ctx context.Context, node int32, scans []*scan) (slow []*scan) {
	for {
		scans = slices.DeleteFunc(scans, func(s *scan) bool {
			finished := s.read.Err != nil || s.reader.Done()
			if finished {
				s.done(s.read.Err)
			}
			return finished
		})
		if len(scans) == 0 {
			return slow
		}

		reads := make([]read, len(scans))
		for i, s := range scans {
			reads[i] = s.next()
		}
		c.fetch(ctx, c.Kafka.Broker(int(node)), &c.scans, reads, 0)

		var left []*scan
		progressed := false
		for i, s := range scans {
			if reads[i].Withheld() {
				slow = append(slow, s)
				progressed = true
				continue
			}
			progressed = s.add(&reads[i]) || progressed
			left = append(left, s)
		}
		if len(left) == 0 {
			return slow
		}

		// The broker owes the first partition a batch. The others may just have had no room.
		if first := left[0]; !progressed && !first.reader.Done() {
			first.read.Err = cmp.Or(first.read.Err, c.failed("fetch from", errNoBatch))
		}

		// A long scan must not take every response.
		scans = append(left[1:], left[0])
	}
}

var errNoBatch = errors.New("the response has no batch, although the log continues")
