package sim

import "github.com/oncemq/oncemq/internal/replication/sharequeue"

// Shares implements partition.Host. No client of the simulator uses share groups.
func (h *host) Shares() sharequeue.Host { return nil }
