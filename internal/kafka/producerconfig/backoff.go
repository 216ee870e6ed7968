package producerconfig

import "time"

// backoffJitter is the fraction by which a backoff varies either way, so that clients that lost a
// broker together do not reconnect together. The value is Kafka's.
const backoffJitter = 0.2

// Backoff returns a function that gives the wait before the n-th retry, doubling from first up to
// limit. random must return numbers in [0, 1).
func Backoff(first, limit time.Duration, random func() float64) func(int) time.Duration {
	return func(failures int) time.Duration {
		wait := first
		for i := 1; i < failures && wait < limit; i++ {
			wait *= 2
		}
		return time.Duration(float64(min(wait, limit)) * (1 - backoffJitter + 2*backoffJitter*random()))
	}
}
