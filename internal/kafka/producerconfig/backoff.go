package producerconfig

import (
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
)

// backoffJitter is the fraction by which a backoff varies either way, so that clients that lost a
// broker together do not reconnect together. The value is Kafka's.
const backoffJitter = 0.2

// Backoff returns a function that gives the wait before the n-th retry, doubling from first up to
// limit. random must return numbers in [0, 1).
func Backoff(first, limit time.Duration, random func() float64) func(int) time.Duration {
	return func(failures int) time.Duration {
		wait := delay.Backoff(failures, first, limit)
		return time.Duration(float64(wait) * (1 - backoffJitter + 2*backoffJitter*random()))
	}
}
