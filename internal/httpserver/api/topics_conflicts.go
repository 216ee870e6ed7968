package api

import (
	"cmp"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// conflictPageBytes is lower than the broker's limit, because each Kafka client of the pool can hold
// a page.
const conflictPageBytes = 128 << 10

func listConflicts(c *call) (any, error) {
	from, fromErr := c.intParam("from", 0, 0, math.MaxInt64)
	since, sinceErr := c.intParam("since", 0, 0, math.MaxInt64)
	limit, limitErr := c.intParam("limit", limitDefault, 1, adminapi.ConflictsMax)
	if err := cmp.Or(fromErr, sinceErr, limitErr); err != nil {
		return nil, err
	}
	return c.admin().ConflictsOrYield(c.ctx, adminapi.ConflictsArguments{
		Topic: c.r.PathValue("topic"), From: from, Since: since, Limit: int(limit), MaxBytes: conflictPageBytes,
	}, c.api.clients.turns.Contended)
}
