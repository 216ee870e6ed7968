package httpserver

import "github.com/prometheus/client_golang/prometheus"

var movesWaiting = gauge("oncemq_moves_waiting_for_space", "Copies of replicas that wait for disk space. The stage is \"copying\" for those "+
	"that do not fit on this node, and \"planning\" for the partitions that the metadata leader can place on no node.", "stage")

// AddMoves registers the metric of the copies that wait for disk space. The functions count those of
// each stage, and must not block.
func (m *Metrics) AddMoves(planning, copying func() int) { m.Add(moveCollector{planning, copying}) }

type moveCollector struct{ planning, copying func() int }

// Describe implements prometheus.Collector.
func (moveCollector) Describe(to chan<- *prometheus.Desc) { to <- movesWaiting.desc }

// Collect implements prometheus.Collector.
func (c moveCollector) Collect(to chan<- prometheus.Metric) {
	s := sink(to)
	s.put(movesWaiting, int64(c.planning()), "planning")
	s.put(movesWaiting, int64(c.copying()), "copying")
}
