//go:build linux

package main

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// The round trips between nodes in the rows that measure latency and throughput.
const shortTrip, longTrip = 10 * time.Millisecond, 30 * time.Millisecond

// linkedNodes returns the configuration of three nodes in three racks, with proxies between them.
func linkedNodes(set ...string) brokerproc.ClusterConfig {
	return brokerproc.ClusterConfig{Nodes: replicas, Links: true, Racks: true, Set: set}
}

// setRoundTrip delays the links between the first count nodes by half a round trip each way.
func setRoundTrip(links *brokerproc.Links, count int, trip time.Duration) {
	for node := range count {
		links.Slow(node, brokerproc.Condition{Delay: trip / 2, LargeWindow: true})
	}
}

// measureRoundTrip returns the median time for which a proxy with the given round trip really
// delays one byte and its echo, in milliseconds.
func measureRoundTrip(trip time.Duration) (_ float64, err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer listener.Close()
	go func() {
		if conn, err := listener.Accept(); err == nil {
			_, _ = io.Copy(conn, conn) // the other end reports a failure
			_ = conn.Close()
		}
	}()
	// This process is node 0, and the echo is node 1.
	addr := listener.Addr().String()
	links, err := brokerproc.NewLinks([]string{addr, addr}, func() []int { return []int{os.Getpid()} })
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, links.Close()) }()
	setRoundTrip(links, 2, trip)
	conn, err := net.Dial("tcp", links.Addr(1))
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	var times []float64
	for range 15 {
		started, b := time.Now(), []byte{0}
		if _, err := conn.Write(b); err != nil {
			return 0, err
		}
		if _, err := conn.Read(b); err != nil {
			return 0, err
		}
		times = append(times, millis(time.Since(started)))
	}
	return median(times), nil
}

// withRoundTrip returns a contender whose samples also have the measured round trip.
func withRoundTrip(ctx context.Context, subject string, trip time.Duration, run func(context.Context, time.Duration) (sample, error)) contender {
	return contender{subject, func() (sample, error) {
		measured, err := measureRoundTrip(trip)
		if err != nil {
			return nil, err
		}
		got, err := run(ctx, trip)
		if err != nil {
			return nil, err
		}
		got[roundTrip] = measured
		return got, nil
	}}
}
