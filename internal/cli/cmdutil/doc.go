// Package cmdutil has what the families of commands share: flags, completion, the connection to a
// cluster, prompts, tables and progress.
//
// The commands are ordinary Kafka clients built on franz-go, so most of them also work with other
// brokers. Those that need OnceMQ's own API use a ClusterAdmin. A typical command first checks its
// flags, and then passes its work to Client.Run:
//
//	client := cmdutil.ClientFlags(cmd)
//	cmd.RunE = func(cmd *cobra.Command, args []string) error {
//		if o.limit < 0 {
//			return errors.New("--limit must not be negative") // a usage error: exit code 2
//		}
//		return client.Run(o.run) // an error of o.run is a Failure: exit code 1
//	}
//
// All client commands follow these rules:
//
//  1. Invalid input is rejected before anything is sent.
//  2. Waits are limited. An unreachable broker is an error after RequestTimeout, and stderr shows
//     what the command is waiting for. Only reading input, following a topic, --wait and waiting
//     for the reader of stdout have no limit.
//  3. A name or message that a broker or another client chose is escaped before it is printed.
//     Reporter, Table and PrintJSON do that.
package cmdutil
