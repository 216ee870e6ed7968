//go:build linux

package main

import (
	"context"
	"fmt"
	"math"
	"time"
)

// axis is a quantity against which the costs of a node are measured.
type axis struct {
	points []int
	// shape returns the numbers of partitions and connections for n producers.
	shape func(n int) (partitions, connections int)
}

var (
	partitionsAxis  = axis{[]int{1, 10, 100, 1000, 10_000}, func(n int) (int, int) { return n, 1 }}
	producersAxis   = axis{[]int{1, 100, 10_000, 100_000, 1_000_000}, func(int) (int, int) { return 1, 1 }}
	connectionsAxis = axis{[]int{1, 10, 100, 1000, 5000}, func(n int) (int, int) { return 1, n }}
)

// scalingCosts are the measures that must not grow faster than linearly.
var scalingCosts = []struct{ name, measure string }{
	{"Setup CPU", setupCPU}, {"CPU per record", cpuPerRecord}, {"Memory", resident},
}

// maxExponent is linear growth with a margin for noise: a quarter more per factor of ten.
const maxExponent = 1.1

func (a axis) row(name, title string) row {
	r := row{name: name, title: title, section: scaling, measure: a.measure, points: a.points}
	for _, cost := range scalingCosts {
		exponent := func(v values) float64 { return a.exponent(v, cost.measure) }
		r.targets = append(r.targets, atMost(cost.name, exponent, maxExponent, "as exponent"))
	}
	return r
}

// exponent returns the steepest growth of a cost between two adjacent points, as the k of n^k.
//
// The cost at the first point is subtracted, since that fixed part would hide any growth. A
// remainder below half of the fixed part is within the noise, and counts as that half.
func (a axis) exponent(v values, cost string) float64 {
	at := func(i int) float64 { return v.median(withSeparators(a.points[i]), cost) }
	growth := func(i int) float64 { return max(at(i)-at(0), at(0)/2) }
	steepest := 0.0
	for i := 1; i < len(a.points); i++ {
		steepest = max(steepest, math.Log(growth(i)/growth(i-1))/math.Log(float64(a.points[i])/float64(a.points[i-1])))
	}
	return steepest
}

// measure runs each point once, on a new node.
func (a axis) measure(s *session, ctx context.Context, v values) error {
	for _, n := range a.points {
		cfg := clusterOf(1, fmt.Sprint("producer.id.max.per.partition=", max(n, 100_000)))
		err := s.withNodes(ctx, cfg, func(node *nodes) error {
			got, err := a.measurePoint(ctx, node, n, s.cfg.duration/4)
			if err == nil {
				s.record(v, withSeparators(n), got)
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("at %d: %w", n, err)
		}
	}
	return nil
}

func (a axis) measurePoint(ctx context.Context, node *nodes, n int, duration time.Duration) (sample, error) {
	const setupBurst, burst = 500, 16
	e := node.endpoint()
	partitions, connections := a.shape(n)
	load := &sender{partitions: partitions, producers: n, value: make([]byte, 100)}
	defer load.close()
	if err := load.open(ctx, e, "bench"); err != nil {
		return nil, err
	}
	if err := load.connect(e, connections-1); err != nil {
		return nil, err
	}
	if err := load.send(ctx, n, setupBurst); err != nil {
		return nil, err
	}
	setup, err := cpuTime(e.pids)
	if err != nil {
		return nil, err
	}
	used, err := e.cpuDuring(func() (err error) {
		for started := time.Now(); err == nil && time.Since(started) < duration; {
			err = load.send(ctx, burst, burst)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	memory, _, err := node.Node(0).Memory()
	return sample{setupCPU: millis(setup), cpuPerRecord: micros(used) / float64(load.sent-n), resident: mebibytes(memory)}, err
}
