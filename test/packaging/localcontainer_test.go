//go:build integration

package packaging_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// The Compose file, the chart and the relay's unit share one build of the binary.
func TestDeploymentsRunAsLocalProcesses(t *testing.T) {
	binary, err := brokerproc.Build(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]func(*testing.T, *localNetwork){
		"compose": testCompose, "chart": testChartLifecycle, "secured chart": testSecuredChart, "single pod": testSinglePodGrows,
		"relay unit": testRelayUnit, "secrets Job": testSecretsJob,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, &localNetwork{t: t, binary: binary, addresses: map[string]string{}})
		})
	}
}

// localNetwork stands in for the network of some containers: each HOST:PORT gets a loopback port.
type localNetwork struct {
	t      *testing.T
	binary string
	// resolves matches the host names that the network's DNS would know.
	resolves  *regexp.Regexp
	addresses map[string]string
}

func (n *localNetwork) address(host string, port any) string {
	n.t.Helper()
	key := fmt.Sprint(host, ":", port)
	if n.addresses[key] == "" {
		if !n.resolves.MatchString(host) {
			n.t.Fatalf("host name %q does not match %s, and would not resolve", host, n.resolves)
		}
		n.addresses[key] = freeAddr(n.t)
	}
	return n.addresses[key]
}

// localContainer runs a container's arguments and environment as a process. It changes only the
// addresses, and puts the directory root before each path.
type localContainer struct {
	*localNetwork
	host, root string
	args, env  []string
	process    *exec.Cmd
}

func (n *localNetwork) container(host string) *localContainer {
	return &localContainer{localNetwork: n, host: host, root: n.t.TempDir()}
}

var (
	containerAddress = regexp.MustCompile(`([a-z0-9.-]*):([1-9]\d*)`)
	containerPath    = regexp.MustCompile(`(^|=)/`)
)

func (c *localContainer) localize(words []string) (local []string) {
	for _, word := range words {
		word = containerAddress.ReplaceAllStringFunc(word, func(address string) string {
			host, port, _ := strings.Cut(address, ":")
			if host == "" || host == "0.0.0.0" || host == "127.0.0.1" {
				host = c.host
			}
			return c.address(host, port)
		})
		local = append(local, containerPath.ReplaceAllString(word, "${1}"+c.root+"/"))
	}
	return local
}

// mount makes a local directory appear at a path in the container.
func (c *localContainer) mount(dir, path string) {
	c.t.Helper()
	if dir == "" {
		c.t.Fatalf("no volume for %s", path)
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(c.root+path), 0o700), os.Symlink(dir, c.root+path)); err != nil {
		c.t.Fatal(err)
	}
}

func (c *localContainer) command(args []string) *exec.Cmd {
	cmd := exec.CommandContext(c.t.Context(), c.binary, c.localize(args)...)
	cmd.Env = c.localize(c.env) // without HOME, as in the image
	return cmd
}

// start starts the broker. It is killed at the end of the test, and its log is shown on a failure.
func (c *localContainer) start() {
	log, err := os.Create(filepath.Join(c.t.TempDir(), "log"))
	if err != nil {
		c.t.Fatal(err)
	}
	defer log.Close()
	process := c.command(c.args)
	process.Stderr = log
	if err := process.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.process = process
	c.t.Cleanup(func() {
		_ = process.Wait()
		if c.t.Failed() {
			c.t.Logf("log of %s:\n%s", c.host, ostest.ReadText(c.t, log.Name()))
		}
	})
}

// stop stops the broker as a container engine does.
func (c *localContainer) stop() {
	c.t.Helper()
	_ = c.process.Process.Signal(syscall.SIGTERM) // Wait reports an earlier exit
	if err := c.process.Wait(); err != nil {
		c.t.Fatalf("stop %s: %v", c.host, err)
	}
}

// tryExec runs the binary in the container, and returns its output.
func (c *localContainer) tryExec(stdin io.Reader, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := c.command(args)
	cmd.Stdin, cmd.Stderr = stdin, &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: oncemq %s: %w: %s", c.host, strings.Join(args, " "), err, &stderr)
	}
	return string(out), err
}

func (c *localContainer) exec(args ...string) string {
	c.t.Helper()
	out, err := c.tryExec(nil, args...)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

func (c *localContainer) status() (s adminapi.Status) {
	c.t.Helper()
	if err := json.Unmarshal([]byte(c.exec("cluster", "status", "--json")), &s); err != nil {
		c.t.Fatal(err)
	}
	return s
}

// produce creates a topic and writes the records that consume expects.
func (c *localContainer) produce(replicas string) {
	c.t.Helper()
	c.exec("topic", "create", "payments", "-p", "3", "--replication-factor", replicas)
	if _, err := c.tryExec(strings.NewReader("a=1\nb=2\nc=3\nd=4\n"), "produce", "payments", "-K="); err != nil {
		c.t.Fatal(err)
	}
}

func (c *localContainer) consume() {
	c.t.Helper()
	values := strings.Fields(c.exec("consume", "payments", "-e"))
	if slices.Sort(values); strings.Join(values, " ") != "1 2 3 4" {
		c.t.Errorf("%s: consumed %q, want 1 to 4", c.host, values)
	}
}

// checkAPI uses the HTTP API as a browser on localhost does. remote marks the request as not
// from the container's loopback interface, which a proxy's header is the only portable way to do.
func (c *localContainer) checkAPI(remote, wantAllowed bool) {
	c.t.Helper()
	req := newGet(c.t, "http://"+c.address(c.host, 9644)+"/v1/session")
	req.Host = "localhost:9644"
	if remote {
		req.Header.Set("X-Forwarded-For", "192.0.2.1")
	}
	body, err := fetch(http.DefaultClient, req)
	if allowed, denied := err == nil && strings.Contains(body, "ANONYMOUS"), strings.Contains(body, "FORBIDDEN"); allowed != wantAllowed || denied == wantAllowed {
		c.t.Errorf("GET /v1/session with remote=%v: %q, %v; want allowed=%v", remote, body, err, wantAllowed)
	}
}
