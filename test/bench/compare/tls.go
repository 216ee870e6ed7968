//go:build linux

package main

import (
	"context"
	"flag"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/tools/bench"
)

const withTLS, plaintext = "TLS", "plaintext"

// tlsRows compares a TLS listener with a plaintext listener of the same broker. The client runs on
// the same machine and encrypts too, so its CPU time is measured as well. Consumers read recent
// records, which the plaintext listener serves with sendfile.
func tlsRows(*flag.FlagSet) (all []row) {
	for _, mode := range []bench.Mode{bench.Produce, bench.Consume, bench.EndToEnd} {
		all = append(all, row{name: fmt.Sprint(mode), title: "flat out, with and without TLS",
			measure: func(s *session, ctx context.Context, v values) error { return s.tls(ctx, v, mode) },
			targets: []target{atLeast("throughput", pairedRatio(throughput, withTLS, plaintext), 0.7, "× plaintext")}})
	}
	return all
}

func (s *session) tls(ctx context.Context, v values, mode bench.Mode) error {
	tlsAddr, err := brokerproc.FreeAddr()
	if err != nil {
		return err
	}
	ca, node := testcert.NewCA(), clusterOf(1)
	cert, key := ca.Server().Write(s.dir, "server")
	node.Args = []string{"--listener", "tls.listen=" + tlsAddr, "--listener", "tls.tls-cert=" + cert, "--listener", "tls.tls-key=" + key}
	return s.withNodes(ctx, node, func(n *nodes) error {
		through := func(addr string, options ...kgo.Opt) func() (sample, error) {
			return func() (sample, error) {
				cfg := bench.Defaults()
				cfg.Brokers, cfg.Mode, cfg.ClientOptions = []string{addr}, mode, options
				cfg.Load = bench.Load{Warmup: s.cfg.duration / 4, Duration: s.cfg.duration, PIDs: n.endpoint().pids}
				r, err := measureOnce(ctx, cfg)
				if err != nil {
					return nil, err
				}
				stream := r.Consume
				if mode == bench.Produce {
					stream = r.Produce
				}
				return sample{throughput: stream.MiBPerSecond, cpuPerGiB: r.Brokers.CPUSecondsPerGiB, clientCPU: r.Generator.CPUSecondsPerGiB}, nil
			}
		}
		return s.alternate(ctx, v, contender{plaintext, through(n.Addr(0))},
			contender{withTLS, through(tlsAddr, kgo.DialTLSConfig(ca.ClientConfig()))})
	})
}
