package httpserver

import (
	"context"
	"strconv"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/base/scrape"
	"github.com/oncemq/oncemq/internal/consumergroup/letterindex"
)

var openLetters = scrape.Gauges("oncemq_share_group_open_dead_letters", "Dead letters of a share group that are neither retried nor skipped, in a partition of its dead-letter topic. Reported by that partition's leader from cluster version 6, once it has read the dead letters and retries, and not for a mirror.", "group", "topic", "partition")

// AddLetters registers the metric of open dead letters. stats is letterindex.Service.Stats.
func (m *Metrics) AddLetters(stats func(ctx context.Context, limit int) []letterindex.Stat) {
	m.Add(scrape.Func(func(s scrape.Sink) {
		for _, p := range stats(context.Background(), listedMax) {
			if utf8.ValidString(p.Group) {
				s.Put(openLetters, float64(p.Open), p.Group, p.Topic, strconv.Itoa(int(p.Partition)))
			}
		}
	}))
}
