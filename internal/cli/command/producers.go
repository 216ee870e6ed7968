package command

import (
	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
)

func producersCommand() *cobra.Command {
	var o cli.ProducersOptions
	cmd := &cobra.Command{
		Use:   "producers TOPIC",
		Short: "Show what a topic remembers of its producers",
		Long: `Show what the partitions of a topic remember of each idempotent producer, and decide by
  PRODUCER ID, EPOCH   who it is; each run of a client has an id of its own
  NEXT                 the sequence number that its next batch must begin with: after a gap it gets
                       OUT_OF_ORDER_SEQUENCE_NUMBER (45)
  IDLE                 how long it has sent nothing; after producer.id.expiration.ms it is forgotten
  BATCHES              the last five, with the sequence numbers of their records and where they are
                       stored: when one of them is sent again it gets that answer again, and is not
                       stored again

Another broker than OnceMQ does not tell the batches.

` + clientHelp,
		Example: `  oncemq producers payments
  oncemq producers payments -p 0 --json | jq 'select(.idle_ms > 3600000) | .producer_id'`,
		Args:              exactlyOne("topic"),
		ValidArgsFunction: completeTopic,
	}
	topicOf := topicFlags(cmd, "of partition `N` (default: all)")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.Brokers, o.Topic, o.Partition, err = topicOf(args); err != nil {
			return err
		}
		return failed(cli.Producers(cmd.Context(), environment(), o))
	}
	return cmd
}
