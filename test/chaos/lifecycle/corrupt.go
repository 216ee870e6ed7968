package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// flip is a byte of a segment that gets corrupted.
type flip struct {
	node     int
	file     string
	at       int
	original []byte // the whole file
}

// corrupt leaves no intact copy of a sealed segment. No consumer reads that far back, so the
// scrubber must find the corruption.
func (c *lifecycle) corrupt(ctx context.Context) (string, error) {
	if err := c.rollingRestart(ctx, c.Binary, "log.scrub.interval.ms=1000"); err != nil {
		return "", err
	}
	flips, err := c.chooseFlips()
	if err != nil {
		return "", err
	}
	for _, f := range flips {
		if err := f.apply(); err != nil {
			return "", err
		}
	}
	for _, f := range flips {
		if err := c.Await(ctx, "a patch", func(ctx context.Context) error { return c.checkPatched(ctx, f) }); err != nil {
			return "", err
		}
	}
	_, err = c.settled(ctx)
	return fmt.Sprintf("%d copies were patched at bytes %d, %d and %d", len(flips), flips[0].at, flips[1].at, flips[2].at), err
}

// chooseFlips takes a partition of the first node, and a different preloaded record in each copy.
func (c *lifecycle) chooseFlips() ([]flip, error) {
	var flips []flip
	group := "*"
	for _, node := range c.members {
		// The records are more than a batch apart, and in the first segment.
		number := int64(1+len(flips)) * 2 * batchBytes / preloadRecordBytes
		payload := history.AppendPayload(nil, history.Value{Producer: preloaderName, Number: number}, preloadRecordBytes)
		for _, file := range segments(c.nodes.Config(node).Data, group) {
			content, err := os.ReadFile(file)
			if at := bytes.Index(content, payload); err == nil && at >= 0 {
				flips, group = append(flips, flip{node, file, at + len(payload)/2, content}), filepath.Base(filepath.Dir(file))
				break
			}
		}
	}
	if len(flips) != founders {
		return nil, fmt.Errorf("found %d copies of Raft group %s, want %d", len(flips), group, founders)
	}
	return flips, nil
}

func (f flip) apply() error {
	file, err := os.OpenFile(f.file, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = file.WriteAt([]byte{f.original[f.at] ^ 1}, int64(f.at))
	return errors.Join(err, file.Close())
}

func (c *lifecycle) checkPatched(ctx context.Context, f flip) error {
	patched, err := c.metric(ctx, f.node, "oncemq_patched_total")
	if err != nil {
		return err
	}
	content, err := os.ReadFile(f.file)
	if err != nil {
		return err
	}
	if intact := bytes.Equal(content, f.original); patched == 0 || !intact {
		return fmt.Errorf("%s: %v patches reported, intact: %v", f.file, patched, intact)
	}
	return nil
}
