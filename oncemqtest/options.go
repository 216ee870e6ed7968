package oncemqtest

import "github.com/oncemq/oncemq/internal/tools/localcluster"

// Option configures a cluster. If options conflict, the last one wins.
type Option struct{ apply func(*localcluster.Config) }

// Nodes sets the number of nodes, from 1 to 7. The default is 1. Three nodes keep serving while one
// is down.
func Nodes(n int) Option {
	return Option{func(cfg *localcluster.Config) { cfg.Nodes = n }}
}

// Setting sets a broker setting on all nodes, by its Kafka name, such as "num.partitions" or
// "min.insync.replicas". `oncemq help serve` lists them. An unknown name or an invalid value fails
// the start.
func Setting(name, value string) Option {
	return Option{func(cfg *localcluster.Config) { cfg.Settings[name] = value }}
}
