package admin

import (
	"context"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// describeStats handles adminapi.DescribeStats.
func (h *Handler) describeStats(context.Context, struct{}) (adminapi.Stats, error) {
	s := adminapi.Stats{Counters: h.Metrics.Counters()}
	s.Counters.Time, s.Counters.Started, s.Counters.Repairs = h.Now().UnixMilli(), h.started.UnixMilli(), h.Node.Repairs()
	for _, b := range h.Node.Brokers() {
		switch {
		case b.ID == h.Node.NodeID():
		case h.Node.Up(b.ID):
			s.Up = append(s.Up, b.ID)
		default:
			s.Down = append(s.Down, b.ID)
		}
	}
	return s, nil
}
