//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// A topic of testPages has two sealed segments, and an active one that is large enough for the
	// kernel to read ahead.
	pagedRecords, pagedRecordBytes, pagedSegmentRecords = 1400, 3000, 500
	// recordsPerPage is the most records that have bytes in one page.
	recordsPerPage = 3
	// exitCorrupt is the exit code with which check-data reports corruption.
	exitCorrupt = 5
)

// pageCase is a topic with a flipped bit in one record.
type pageCase struct {
	name   string
	offset batch.Offset
	// losesEnd is set if accept-loss gives up the records after the page, and not those before it.
	losesEnd bool

	topic rawclient.Topic
}

// pagedRecord returns the value at an offset. It starts with text that occurs nowhere else.
func (p *pageCase) pagedRecord(offset batch.Offset) []byte {
	value := make([]byte, pagedRecordBytes)
	copy(value, fmt.Sprintf("<record %d of %s>", offset, p.name))
	return value
}

// testPages flips bits in the image of a file system with checksums, which then fails each read of
// those pages. The node must serve all other records, and accept-loss must make the partitions
// writable without deleting the pages.
func testPages(ctx context.Context, c *cluster) error {
	cases := []*pageCase{
		{name: "sealed", offset: 330},
		{name: "active", offset: 1290, losesEnd: true},
		{name: "last", offset: pagedRecords - 1, losesEnd: true},
	}
	leader := &leaderConn{cluster: c}
	defer leader.close()
	for _, p := range cases {
		if err := p.fill(ctx, leader); err != nil {
			return err
		}
	}

	if err := c.flipBits(ctx, cases); err != nil {
		return err
	}
	if err := c.start(0); err != nil {
		return err
	}
	for _, p := range cases {
		if err := p.checkServed(ctx, leader, 0, pagedRecords, recordsPerPage); err != nil {
			return err
		}
	}

	// The cache is emptied, so that the commands meet the pages as the node did.
	if err := errors.Join(c.brokers.Terminate(ctx), c.disks[0].unmount(), c.disks[0].mount()); err != nil {
		return err
	}
	kept, err := c.acceptLosses(ctx, cases)
	if err != nil {
		return err
	}

	if err := errors.Join(c.start(0), c.awaitHealthy(ctx)); err != nil {
		return err
	}
	for _, p := range cases {
		if err := p.checkWritable(ctx, leader, kept[p.name]); err != nil {
			return err
		}
	}
	if err := c.brokers.Terminate(ctx); err != nil {
		return err
	}
	if err := c.checkQuarantined(len(cases)); err != nil {
		return err
	}

	c.logf("PASSED: %d partitions with an unreadable page are writable, and keep the offsets %v", len(cases), kept)
	return nil
}

// fill creates the topic and its records.
func (p *pageCase) fill(ctx context.Context, leader *leaderConn) error {
	err := leader.retry(ctx, func(conn *rawclient.Client) (_ int16, err error) {
		size := fmt.Sprint(2 * pagedSegmentRecords * pagedRecordBytes) // the number of entries ends a segment
		p.topic, err = conn.CreateReplicatedTopic(p.name, 1, 1, map[string]string{"segment.bytes": size})
		return 0, err
	})
	for offset := batch.Offset(0); offset < pagedRecords && err == nil; offset++ {
		err = p.produce(ctx, leader, offset)
	}
	return err
}

// produce fails unless the record of an offset is stored at that offset.
func (p *pageCase) produce(ctx context.Context, leader *leaderConn, offset batch.Offset) error {
	base, err := leader.produce(ctx, p.topic, rawclient.Plain(p.pagedRecord(offset)).Bytes())
	if err == nil && base != offset {
		return fmt.Errorf("%s: a record got offset %d, want %d", p.name, base, offset)
	}
	return err
}

// flipBits stops the node, and flips a bit of each case's record in the unmounted image.
func (c *cluster) flipBits(ctx context.Context, cases []*pageCase) error {
	d := c.disks[0]
	if err := errors.Join(c.brokers.Terminate(ctx), d.unmount()); err != nil {
		return err
	}
	file, err := os.OpenFile(d.image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	image, err := unix.Mmap(int(file.Fd()), 0, diskBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return fmt.Errorf("map %s: %w", d.image, err)
	}

	// Copy-on-write and the WAL leave old copies of a record in free space, so all are changed.
	for _, p := range cases {
		text := bytes.TrimRight(p.pagedRecord(p.offset), "\x00")
		for rest := image; ; {
			at := bytes.Index(rest, text)
			if at < 0 {
				break
			}
			rest[at] ^= 1
			rest = rest[at:]
		}
	}
	return errors.Join(unix.Munmap(image), d.mount())
}

// checkServed fetches each offset from first to below next. At least one and at most unreadable of
// them must fail with KAFKA_STORAGE_ERROR, or none if that is 0.
func (p *pageCase) checkServed(ctx context.Context, leader *leaderConn, first, next batch.Offset, unreadable int) error {
	var failed []batch.Offset
	for offset := first; offset < next; {
		var result rawclient.FetchResult
		err := leader.retry(ctx, func(conn *rawclient.Client) (_ int16, err error) {
			result, err = conn.Fetch(rawclient.FetchVersion, p.topic, 0, offset, time.Second)
			if result.Code == kerr.KafkaStorageError.Code {
				return 0, err
			}
			return result.Code, err
		})
		if err != nil {
			return err
		}

		if len(result.Batches) == 0 {
			failed = append(failed, offset)
			offset++
		}
		for _, b := range result.Batches {
			if !bytes.Contains(b.Bytes(), p.pagedRecord(offset)) {
				return fmt.Errorf("%s: offset %d has another record", p.name, offset)
			}
			offset++
		}
	}

	if len(failed) < min(unreadable, 1) || len(failed) > unreadable {
		return fmt.Errorf("%s: fetches fail at the offsets %v, want %d to %d of them", p.name, failed, min(unreadable, 1), unreadable)
	}
	return nil
}

// keptOffsets are the offsets that remain after a loss.
type keptOffsets struct{ Begin, End batch.Offset }

// acceptLosses follows the advice of check-data for each case, and returns what its topic keeps.
func (c *cluster) acceptLosses(ctx context.Context, cases []*pageCase) (map[string]keptOffsets, error) {
	out, err := exec.CommandContext(ctx, c.Binary, "check-data", c.data(0)).CombinedOutput()
	exit, _ := errors.AsType[*exec.ExitError](err)
	if exit == nil || exit.ExitCode() != exitCorrupt || strings.Contains(string(out), "fsck") {
		return nil, fmt.Errorf("check-data = %w, want corruption that needs no repair of the file system:\n%s", err, out)
	}

	for _, p := range cases {
		// Without a terminal, the command names the phrase and changes nothing.
		args := []string{"accept-loss", c.data(0), p.name + "/0"}
		out, _ := exec.CommandContext(ctx, c.Binary, args...).CombinedOutput()
		_, phrase, _ := strings.Cut(string(out), "--confirm '")
		phrase, _, _ = strings.Cut(phrase, "'")

		if err := c.Oncemq(ctx, append(args, "--confirm", phrase)...); err != nil {
			return nil, err
		}
	}

	replicas, err := c.CheckData(ctx, c.data(0))
	if err != nil {
		return nil, fmt.Errorf("after accept-loss: %w", err)
	}

	kept := map[string]keptOffsets{}
	for _, p := range replicas {
		if p.Topic != "" {
			kept[p.Topic] = keptOffsets{Begin: p.Begin, End: p.End}
		}
	}
	return kept, nil
}

// checkWritable checks that the partition has kept and serves all records on one side of the page, and
// that it accepts a new one.
func (p *pageCase) checkWritable(ctx context.Context, leader *leaderConn, kept keptOffsets) error {
	tooFew := kept.Begin > p.offset+recordsPerPage || kept.End != pagedRecords
	if p.losesEnd {
		tooFew = kept.Begin != 0 || kept.End <= p.offset-recordsPerPage
	}
	if tooFew {
		return fmt.Errorf("%s keeps only the offsets %+v around a bad page at offset %d", p.name, kept, p.offset)
	}

	if err := p.produce(ctx, leader, kept.End); err != nil {
		return err
	}
	return p.checkServed(ctx, leader, kept.Begin, kept.End+1, 0)
}

// checkQuarantined fails unless a number of quarantine files still have their unreadable page.
func (c *cluster) checkQuarantined(want int) error {
	names, err := filepath.Glob(filepath.Join(c.data(0), "groups", "*", "*.cut"))
	if err != nil {
		return err
	}

	unreadable := 0
	for _, name := range names {
		if _, err := os.ReadFile(name); errors.Is(err, syscall.EIO) {
			unreadable++
		}
	}
	if unreadable != want {
		return fmt.Errorf("%d of the quarantine files %v are unreadable, want %d", unreadable, names, want)
	}
	return nil
}
