package cli

import (
	"context"
	"fmt"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// administer connects to a cluster and runs a topic, group or producers command.
//
// These commands request lists in pages, from the leaders or coordinators (package adminclient).
// They print what they get, and return what they do not as failures.
func administer(ctx context.Context, env Env, brokers Brokers, run func(context.Context, Env, *connection) error) error {
	c, err := connectToNodes(ctx, brokers, env.reporter(), adminclient.Options()...)
	if err != nil {
		return err
	}
	defer c.close()
	return run(ctx, env, c)
}

// adviseIfUnknown adds a line to the error of a change to topic if its outcome is unknown.
func adviseIfUnknown(err error, topic string) error {
	if !adminclient.OutcomeUnknown(err) {
		return err
	}
	return fmt.Errorf("%w\nthe outcome is unknown: check with `oncemq topic describe %s`", err, topic)
}

// changeTimeout limits the wait for a request that trims or deletes many partitions.
const changeTimeout = 3 * requestTimeout

var (
	topicChangePages = adminclient.Paging{Items: 100, Bytes: adminclient.LongPageBytes, Timeout: changeTimeout}
	trimPages        = adminclient.Paging{Items: 1000, Bytes: adminclient.LongPageBytes, Timeout: changeTimeout}
)
