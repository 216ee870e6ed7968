// Package chartcmd implements `oncemq chart`, the two Jobs of the Helm chart.
//
// A template cannot keep state: under Argo CD it is rendered anew at each sync, and sees nothing of
// the cluster. So one Job generates the chart's Secrets, and another records the cluster's ID. They
// run this binary because the image has no other program. The brokers never use the Kubernetes API.
//
// The Jobs need three kinds of requests, for which client-go would multiply the binary's size.
package chartcmd

import (
	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// Command returns `oncemq chart`. It is hidden, because only the chart runs it.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:    "chart",
		Short:  "Run a Job of the Helm chart",
		Hidden: true,
	}
	return cmdutil.WithSubcommands(cmd, secretsCommand(), clusterIDCommand())
}
