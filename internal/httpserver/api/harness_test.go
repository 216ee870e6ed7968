package api_test

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/httpserver/api"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/waittest"
	"github.com/oncemq/oncemq/internal/tools/localcluster"
)

// asHeader names the principal of a test request. The default is User:ANONYMOUS, a super user.
const asHeader = "Test-Principal"

// patience ends a wait that would otherwise hang the test.
const patience = time.Minute

// cluster is three nodes that enforce ACLs, and the API of node 1.
type cluster struct {
	local *localcluster.Cluster
	nodes []*broker.Broker // by node ID - 1
	admin *kadm.Client     // on the Kafka ports
	api   *api.API
	web   *httptest.Server
	url   string // of the API
	http  *http.Client
	// batching, if set, replaces that of the node.
	batching atomic.Pointer[produce.Batching]
	// ahead is how far the API's clock is ahead of the real one, in nanoseconds.
	ahead atomic.Int64
	// audited, if set before the first request, gets the audit events of the API.
	audited func(audit.Event)
}

var (
	sharedMu      sync.Mutex
	sharedCluster *cluster
	// sharedUsers has the tests that have used sharedCluster, by name.
	sharedUsers = map[string]*testing.T{}
)

type closingRun struct{ *testing.M }

func (m closingRun) Run() int {
	code := m.M.Run()
	if sharedCluster != nil {
		sharedCluster.close()
	}
	return code
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(closingRun{m}) }

// shared returns the cluster of all tests that stop no node. They must use names of their own.
func shared(t *testing.T) *cluster {
	t.Helper()
	sharedMu.Lock()
	defer sharedMu.Unlock()

	// With -count, a test would meet its own topics and groups again. A round of tests begins only
	// when the previous one has ended, so its first test can replace the cluster.
	if earlier, ok := sharedUsers[t.Name()]; ok && earlier != t {
		sharedCluster.close()
		sharedCluster = nil
		clear(sharedUsers)
	}

	if sharedCluster == nil {
		sharedCluster = startCluster(t)
	}
	sharedUsers[t.Name()] = t
	return sharedCluster
}

// startCluster starts a cluster that the caller must close.
func startCluster(t *testing.T) *cluster {
	t.Helper()
	c := startNodes(t, func(int, *broker.Config) {})
	client, err := kgo.NewClient(append(c.clientOptions(), adminclient.Options()...)...)
	must(t, err)
	c.admin = kadm.NewClient(client)
	_, err = adminclient.Call(testContext(t), client.SeedBrokers()[0], adminapi.SetACLMode, adminapi.ACLModeArguments{Mode: "enforce"}, patience)
	must(t, err)
	c.serve(c.nodes[0].Dial)
	return c
}

// startNodes starts three nodes, each with a configuration that configure has seen, and no API.
func startNodes(t *testing.T, configure func(node int, cfg *broker.Config)) *cluster {
	t.Helper()
	local, err := localcluster.Start(testContext(t), localcluster.Config{
		Nodes: 3,
		Settings: map[string]string{
			"super.users":                          string(security.Anonymous),
			"offsets.topic.num.partitions":         "3",
			"transaction.state.log.num.partitions": "3",
		},
		Configure: func(node int, cfg *broker.Config) {
			cfg.FS = memfs.New()
			cfg.Files = broker.FileLimits{} // files in memory need no descriptors
			configure(node, cfg)
		},
		OnFailure: func(err error) { panic(err) }, // the shared cluster outlives t
	})
	must(t, err)

	c := &cluster{local: local, nodes: make([]*broker.Broker, 3)}
	for i := range c.nodes {
		c.nodes[i], err = local.Broker(testContext(t), i+1)
		must(t, err)
	}
	return c
}

type dialFunc = func(context.Context, *request.Session, string) (net.Conn, error)

// serve starts the API of node 1.
func (c *cluster) serve(dial dialFunc) {
	c.api = api.New(api.Config{
		Node: c, Dial: dial, Seed: request.NodeAddress(1), Caller: request.SessionFrom, NodeID: 1, ClusterID: c.nodes[0].Node().ClusterID(),
		Version: "1.2.3", Now: func() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) },
	})
	c.web = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		principal := cmp.Or(security.Principal(r.Header.Get(asHeader)), security.Anonymous)
		session := request.NewHTTPSession(principal, netip.MustParseAddr("127.0.0.1"))
		c.api.ServeHTTP(w, r.WithContext(request.WithSession(r.Context(), session)))
	}))
	c.url, c.http = c.web.URL, c.web.Client()
}

func (c *cluster) Authorize(ctx context.Context, s *request.Session, action string, op acl.Operation, r acl.Resource) error {
	return c.nodes[0].Authorize(ctx, s, action, op, r)
}

func (c *cluster) Audit(_ *request.Session, event audit.Event) {
	if c.audited != nil {
		c.audited(event)
	}
}

func (c *cluster) Batching(topic string) produce.Batching {
	return *cmp.Or(c.batching.Load(), new(c.nodes[0].Batching(topic)))
}

func (c *cluster) MetadataStamp() produce.Stamp { return c.nodes[0].MetadataStamp() }

// withDial returns the same nodes behind another API, whose Kafka connections come from dial.
func (c *cluster) withDial(t *testing.T, dial dialFunc) *cluster {
	other := &cluster{local: c.local, nodes: c.nodes, admin: c.admin}
	other.serve(dial)
	t.Cleanup(other.closeAPI)
	return other
}

func (c *cluster) closeAPI() {
	c.api.Close()
	c.web.Close()
}

func (c *cluster) close() {
	c.closeAPI()
	c.admin.Close()
	_ = c.local.Close() // a node's failure has already caused a panic
}

// kill crashes a node. Any goroutine may call it.
func (c *cluster) kill(t *testing.T, node int) {
	if err := c.local.Kill(node); err != nil {
		t.Error(err)
	}
}

func (c *cluster) clientOptions() []kgo.Opt {
	return []kgo.Opt{kgo.SeedBrokers(c.nodes[0].Addr()), kgo.MetadataMinAge(10 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }), kgo.RequestRetries(1000)}
}

// client returns a client of the Kafka ports, which is closed with the test.
func (c *cluster) client(t *testing.T, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(c.clientOptions(), options...)...)
	must(t, err)
	t.Cleanup(client.Close)
	return client
}

type response struct {
	status int
	header http.Header
	body   []byte
}

// do sends a request, with a JSON body unless body is empty, and checks the response against
// openapi.yaml. headers are names and values.
func (c *cluster) do(t *testing.T, method, path, body string, headers ...string) response {
	t.Helper()
	req, err := http.NewRequestWithContext(testContext(t), method, c.url+path, strings.NewReader(body))
	must(t, err)
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := c.http.Do(req)
	must(t, err)
	defer resp.Body.Close()
	r := response{status: resp.StatusCode, header: resp.Header}
	r.body, err = io.ReadAll(resp.Body)
	must(t, err)
	if err := checkResponse(req, r); err != nil {
		t.Errorf("%s %.200s: status %d: %v\n%.1000s", method, path, r.status, err, r.body)
	}
	return r
}

// want checks the status and decodes the body, unless into is nil.
func (r response) want(t *testing.T, status int, into any) {
	t.Helper()
	if r.status != status {
		t.Fatalf("status %d, want %d: %.1000s", r.status, status, r.body)
	}
	if into != nil {
		must(t, json.Unmarshal(r.body, into))
	}
}

// wantError checks the status and the error code, and returns the message.
func (r response) wantError(t *testing.T, status int, code string) string {
	t.Helper()
	var body struct {
		Error struct{ Code, Message string }
	}
	r.want(t, status, &body)
	if body.Error.Code != code {
		t.Fatalf("error %+v, want code %s", body.Error, code)
	}
	return body.Error.Message
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually waits until done returns true.
func eventually(t *testing.T, done func() bool) {
	t.Helper()
	waittest.Poller{Interval: 20 * time.Millisecond, Timeout: patience}.Until(t, "a condition", done)
}
