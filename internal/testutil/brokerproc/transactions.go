package brokerproc

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// EnableTransactions turns transactions on for the cluster with these plaintext listeners. The
// other nodes may apply the change a moment after it returns.
func EnableTransactions(ctx context.Context, addrs ...string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(addrs...))
	if err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	defer client.Close()
	results, err := kadm.NewClient(client).AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: settings.TransactionsSetting, Value: new("true")}})
	for _, result := range results {
		err = errors.Join(err, result.Err)
	}
	if err != nil {
		return fmt.Errorf("enable transactions: %w", err)
	}
	return nil
}
