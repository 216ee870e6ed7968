package chartcmd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
)

// clusterTimeout limits the wait for a ready node. Kubernetes then starts the Job's pod again.
const clusterTimeout = 15 * time.Minute

func clusterIDCommand() *cobra.Command {
	var kubernetes api
	var readyURL, configMap string
	cmd := &cobra.Command{
		Use:   "record-cluster-id",
		Short: "Store the cluster's ID in a ConfigMap",
		Long: `Wait until a node is ready, and store its cluster's ID in the key "id" of a ConfigMap. The pods
take it as --cluster-id from their next start.`,
		Args: cmdutil.NoArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := kubernetes.validate(); err != nil {
				return err
			}
			if readyURL == "" || configMap == "" {
				return errors.New("--readyz and --configmap are required")
			}

			id, err := recordClusterID(cmd.Context(), &kubernetes, readyURL, configMap)
			if err == nil {
				_, err = fmt.Fprintln(cmd.OutOrStdout(), "recorded the cluster ID", id)
			}
			return cmdutil.Failed(err)
		},
	}

	flags := cmd.Flags()
	kubernetes.addFlags(flags)
	flags.StringVar(&readyURL, "readyz", "", "`URL` of /readyz on the release's Service")
	flags.StringVar(&configMap, "configmap", "", "`NAME` of the ConfigMap, which must exist")
	return cmd
}

func recordClusterID(ctx context.Context, kubernetes *api, readyURL, configMap string) (id string, err error) {
	err = retry(ctx, clusterTimeout, func() (err error) {
		id, err = askClusterID(ctx, readyURL)
		return err
	})
	if err != nil {
		return "", fmt.Errorf("wait for a ready node: %w", err)
	}

	patch := map[string]any{"data": map[string]string{"id": id}}
	return id, retry(ctx, apiTimeout, func() error {
		_, err := kubernetes.send(ctx, http.MethodPatch, kubernetes.corePath("configmaps/"+configMap), patch)
		return err
	})
}

// askClusterID returns the cluster ID of a ready node. Like a probe of Kubernetes it accepts any
// certificate, because the request has no secret and the chart does not know the CA.
func askClusterID(ctx context.Context, readyURL string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, readyURL, nil)
	if err != nil {
		return "", err
	}

	transport := http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return "", errors.New(resp.Status)
	}

	id := resp.Header.Get(broker.ClusterIDHeader)
	return id, bootstrap.CheckClusterID(id)
}
