package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
)

const (
	linesTopic = "lines"
	sinkGroup  = "connect-sink"
)

// fileCopy copies a file through a topic with Connect's file source and sink connectors.
type fileCopy struct {
	*worker
	lines    []string // of the input file
	revision int      // of the connector "spare", which only fills the config and status topics
}

func connectSteps(f *fixture) []step {
	c := &fileCopy{worker: &worker{f: f, project: "connect"}}
	round := sequence(c.send, c.verify)
	return []step{
		{"start a worker", c.start},
		{"copy a file through a topic", sequence(c.send, c.createConnectors, c.verify)},
		{"work until configs, offsets and statuses are compacted", func(ctx context.Context) error {
			return f.oncemq.workUntilCompacted(ctx, sequence(c.reviseSpare, round), workerConfigs, workerOffsets, workerStatus)
		}},
		{"delete a connector", c.deleteSpare},
		{"kill each node", func(ctx context.Context) error { return f.killEachNode(ctx, c.send, c.verify) }},
		{"kill the worker", sequence(c.awaitCommitted, func(ctx context.Context) error { return c.kill(ctx, sinkGroup) })},
		{"restart: the same connectors, and every line once", sequence(c.send, c.start, c.verifyConnectors, round)},
	}
}

func (c *fileCopy) createConnectors(ctx context.Context) error {
	if err := c.f.oncemq.createTopic(ctx, linesTopic, 1); err != nil {
		return err
	}
	source := map[string]string{"connector.class": "FileStreamSource", "file": c.f.path("input"), "topic": linesTopic}
	if err := c.configure(ctx, "source", source); err != nil {
		return err
	}
	return c.configure(ctx, "sink", map[string]string{"connector.class": "FileStreamSink", "file": c.f.path("output"), "topics": linesTopic})
}

func (c *fileCopy) reviseSpare(ctx context.Context) error {
	c.revision++
	return c.configure(ctx, "spare", map[string]string{
		"connector.class": "FileStreamSource", "file": os.DevNull, "topic": linesTopic, "batch.size": strconv.Itoa(c.revision),
	})
}

func (c *fileCopy) deleteSpare(ctx context.Context) error {
	return await(ctx, func() error { return c.call(ctx, http.MethodDelete, "/connectors/spare", nil, nil) })
}

// verifyConnectors checks that the worker has the connectors that were not deleted.
func (c *fileCopy) verifyConnectors(ctx context.Context) error {
	var names []string
	if err := c.call(ctx, http.MethodGet, "/connectors", nil, &names); err != nil {
		return err
	}
	slices.Sort(names)
	return compare("list of connectors", names, []string{"sink", "source"})
}

// send appends to the input file.
func (c *fileCopy) send(context.Context) error {
	sent := len(c.lines)
	for i := range 100 {
		c.lines = append(c.lines, fmt.Sprint("line-", sent+i))
	}
	return c.f.appendLines("input", c.lines[sent:]...)
}

// verify waits until the output file equals the input file.
func (c *fileCopy) verify(ctx context.Context) error {
	return await(ctx, func() error {
		text, err := os.ReadFile(c.f.path("output"))
		if err != nil {
			return err
		}
		lines := strings.Split(string(text), "\n")
		return compare("output file", lines[:len(lines)-1], c.lines) // the last line is incomplete
	})
}

// awaitCommitted waits until both connectors have committed all lines.
func (c *fileCopy) awaitCommitted(ctx context.Context) error {
	input, err := os.Stat(c.f.path("input"))
	if err != nil {
		return err
	}
	if err := c.awaitPosition(ctx, "source", "position", input.Size()); err != nil {
		return err
	}
	return c.f.oncemq.awaitCommitted(ctx, sinkGroup, linesTopic)
}
