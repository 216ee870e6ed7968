package command

import (
	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
)

func producersCommand() *cobra.Command {
	var o cli.ProducersOptions
	cmd := &cobra.Command{
		Use:   "producers TOPIC",
		Short: "Show the idempotent producer state of a topic",
		Long: `Show the idempotent producer state of each partition of a topic.

  PRODUCER ID, EPOCH  Producer identity. Each client instance has its own ID.
  NEXT                Next expected sequence number. A gap is rejected with
                      OUT_OF_ORDER_SEQUENCE_NUMBER (45).
  IDLE                Time since the last batch. The state expires after
                      producer.id.expiration.ms.
  BATCHES             Sequences and offsets of the last five batches, used to
                      deduplicate retries. "duplicates" is a batch without offsets,
                      whose idempotency keys were all known. OnceMQ brokers only.

` + clientHelp,
		Example: `  oncemq producers payments
  oncemq producers payments -p 0 --json | jq 'select(.idle_ms > 3600000) | .producer_id'`,
		Args:              exactlyOne("topic"),
		ValidArgsFunction: completeTopic,
	}
	topicOf := topicFlags(cmd, "show only partition `N` (default: all)")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.Brokers, o.Topic, o.Partition, err = topicOf(args); err != nil {
			return err
		}
		return failed(cli.Producers(cmd.Context(), environment(), o))
	}
	return withTopicFlag(cmd)
}
