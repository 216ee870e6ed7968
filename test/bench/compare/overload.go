//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// queueMiB is the default of queued.max.request.bytes.
	queueMiB = 256
	// overloadMiB limits resident memory under overload. Accepted batches take half as much again
	// as the queue, and the garbage collector lets the heap double.
	overloadMiB = 3 * queueMiB
)

// overload measures memory while clients keep eight times queued.max.request.bytes in flight.
func (s *session) overload(ctx context.Context, v values) error {
	cfg := clusterOf(1, fmt.Sprint("queued.max.request.bytes=", queueMiB<<20))
	return s.alternate(ctx, v, s.onNewNodes(ctx, oncemq, cfg, func(n *nodes) (sample, error) { return flood(ctx, n, s.cfg.duration) }))
}

func flood(ctx context.Context, n *nodes, duration time.Duration) (sample, error) {
	const partitions, connections, inFlight, valueBytes = 16, 256, 8, 1_000_000
	clients := &sender{partitions: partitions}
	defer clients.close()
	if err := clients.open(ctx, n.endpoint(), "bench"); err != nil {
		return nil, err
	}
	if err := clients.connect(n.endpoint(), connections-1); err != nil {
		return nil, err
	}
	raw := rawclient.Plain(make([]byte, valueBytes)).Bytes()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var running sync.WaitGroup
	for i, c := range clients.conns {
		// Encoding each request would leave the client, not the broker, overloaded.
		frame, _ := c.Frame(rawclient.ProduceRequest(rawclient.ProduceVersion, clients.topic, int32(i%partitions), raw))
		running.Go(func() {
			for sent := 1; ctx.Err() == nil; sent++ {
				err := c.SendRaw(frame)
				if err == nil && sent >= inFlight {
					_, err = c.ReceiveFrame()
				}
				if err != nil {
					fail(err)
				}
			}
		})
	}
	got, err := peakMemory(ctx, n, duration)
	if err != nil {
		err = errors.Join(err, context.Cause(ctx))
	}
	fail(nil)
	clients.close()
	running.Wait()
	return got, err
}

// peakMemory waits until the broker has stopped reading for lack of memory, and returns its peak
// resident memory after duration more.
func peakMemory(ctx context.Context, n *nodes, duration time.Duration) (sample, error) {
	err := await(ctx, "the requests to fill their memory budget", scrapeInterval, func() (bool, error) {
		metrics, err := n.Node(0).Metrics(ctx)
		used, _ := metrics.Sum("oncemq_request_memory_bytes", `budget="produce"`)
		limit, _ := metrics.Sum("oncemq_request_memory_max_bytes", `budget="produce"`)
		return used > 0.9*limit, err
	})
	if err := errors.Join(err, pause(ctx, duration)); err != nil {
		return nil, err
	}
	_, peak, err := n.Node(0).Memory()
	return sample{resident: mebibytes(peak)}, err
}
