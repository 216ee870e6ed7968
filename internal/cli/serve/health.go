package serve

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// healthBytesMax limits the response of /readyz.
const healthBytesMax = 4096

// HealthCommand returns `oncemq health`.
func HealthCommand() *cobra.Command {
	var pid int
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Check whether the broker on this machine is ready",
		Long: `Request /readyz from the broker on this machine. Exit with code 0 if it is ready, and otherwise with
code 1 and the reason. This is the health check of the container image, and needs no login.

The HTTP port and its use of TLS are found as "oncemq serve" finds them: in the environment, in the
file that ONCEMQ_CONFIG names, and with --pid in the broker's flags. If the broker's --config is a
relative path, run this command in the broker's working directory.`,
		Example: `  ONCEMQ_CONFIG=/etc/oncemq.toml oncemq health
  oncemq health --pid 1`,
		Args: cmdutil.NoArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			address, err := readinessURL(pid)
			if err == nil {
				err = checkReady(cmd.Context(), address)
			}
			if err == nil {
				_, err = fmt.Fprintln(cmdutil.EnvOf(cmd).Out, "ok")
			}
			return cmdutil.Failed(err)
		},
	}
	cmd.Flags().IntVar(&pid, "pid", 0, "also read the flags of the broker with this process `ID`; Linux only")
	return cmd
}

// readinessURL returns the URL of /readyz. pid is 0, the broker, or an init process with the broker's
// command line among its arguments.
func readinessURL(pid int) (string, error) {
	flags := Command(Process{}).Flags()
	if pid != 0 {
		line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		args := strings.Split(string(line), "\x00")
		if at := slices.Index(args, "serve"); at >= 0 {
			err = flags.Parse(args[at:])
		}
		if err != nil {
			return "", fmt.Errorf("read the flags of process %d: %w", pid, err)
		}
	}
	cfg, err := config.Load(flags, os.Environ(), readConfigFile)
	if err != nil {
		return "", err
	}
	host, port, err := net.SplitHostPort(broker.MainAddress(flags.Lookup("http").Value.String()))
	if err != nil {
		return "", fmt.Errorf("%s: %w", cfg.Source("http"), err)
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "localhost"
	}
	u := url.URL{Scheme: "http", Host: net.JoinHostPort(host, port), Path: "/readyz"}
	if cfg.IsSet("http-tls-cert") {
		u.Scheme = "https"
	}
	return u.String(), nil
}

// checkReady returns why the broker is not ready, or nil. Like a probe of Kubernetes it accepts any
// certificate, because the request has no secret and the certificate need not name a local address.
func checkReady(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	transport := http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return fmt.Errorf("%s: %w", address, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	reason, _ := io.ReadAll(io.LimitReader(resp.Body, healthBytesMax)) // the status alone decides
	return fmt.Errorf("%s: %s", address, strings.ReplaceAll(strings.TrimSpace(string(reason)), "\n", ": "))
}
