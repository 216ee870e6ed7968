package read

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// decodeTimeMax ends a page whose records take long to decode.
const decodeTimeMax = render.RegistryWait + time.Second

// decodePage calls decodeAt for each of n records in order, and returns how many of them fit into a
// page, which is at least one. So it decodes at most one record in vain. decodeAt returns the new
// size of its record.
//
// The reader must have released its batches. It still has a Kafka client, so it stops waiting for
// the registry once q.Yield asks for that.
func decodePage(
	ctx context.Context, now func() time.Time, q Query, n int, decodeAt func(context.Context, int) int,
) int {
	if q.Schemas == nil || n == 0 {
		return n
	}

	ctx, cancel := context.WithTimeout(ctx, render.RegistryWait)
	defer cancel()
	go func() {
		for recordclient.Pause(ctx) && !q.Yield() {
		}
		cancel()
	}()

	began := now()
	total := 0
	for i := range n {
		total += decodeAt(ctx, i)
		if total > render.PageBytesMax {
			return max(i, 1)
		}
		if now().Sub(began) > decodeTimeMax {
			return i + 1
		}
	}
	return n
}
