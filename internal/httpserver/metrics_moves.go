package httpserver

import "github.com/oncemq/oncemq/internal/base/scrape"

var movesWaiting = scrape.Gauges("oncemq_moves_waiting_for_space", "Copies of replicas that wait for disk space. The stage is \"copying\" for those "+
	"that do not fit on this node, and \"planning\" for the partitions that the metadata leader can place on no node.", "stage")

// AddMoves registers the metric of the copies that wait for disk space. The functions count those of
// each stage, and must not block.
func (m *Metrics) AddMoves(planning, copying func() int) {
	m.Add(scrape.Func(func(s scrape.Sink) {
		s.Put(movesWaiting, float64(planning()), "planning")
		s.Put(movesWaiting, float64(copying()), "copying")
	}))
}
