package consume

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// execRebalanceTimeout is how long a rebalance waits for a running program, as Kafka's default
// max.poll.interval.ms does. Another member may then get the same record.
const execRebalanceTimeout = 5 * time.Minute

// execute runs the program for a record of a consumer group, and reports whether the record matches the
// filters. After an error the run must stop before r, because an offset cannot leave one record out.
func (c *consumer) execute(stop context.Context, r *kgo.Record) (matches bool, _ error) {
	working, cancel := c.o.workContext(stop)
	defer cancel()

	matches, err := c.executor.run(working, r, 0)
	if err == nil {
		return matches, nil
	}

	err = fmt.Errorf("%s is not committed, so group %s resumes there: %w", placeOf(r), c.o.Group, err)
	if stop.Err() != nil { // handleRecord leaves the result to the signal
		c.reporter.Printf("%v", err)
	}
	return false, err
}
