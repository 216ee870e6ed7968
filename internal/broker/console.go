package broker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/httpserver"
	"github.com/oncemq/oncemq/internal/httpserver/api"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/httpserver/webui"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/server/request"
)

// ConsoleConfig says who may use the web console and the HTTP API. With the zero value those are the
// clients that log in, and loopback clients as User:ANONYMOUS if a Kafka listener admits them too.
type ConsoleConfig struct {
	// Off removes the console and the API. The node still serves those of other nodes.
	Off bool
	// AllowAnonymous admits every client that reaches the port, as User:ANONYMOUS.
	AllowAnonymous bool
	// Hosts are the host names that AllowAnonymous accepts, and /metrics on loopback, besides those
	// of the node.
	Hosts []string
	// SignOn, if it has an ID, turns on single sign-on; see Config.NewSignOn.
	SignOn oauth.Client
	// Schemas, if set, decodes records with a schema registry. The caller closes it.
	Schemas *schemaregistry.Decoder
}

// Check validates c beside Config.HTTPAuth. It returns the key that is invalid, and why.
func (c ConsoleConfig) Check(httpAuth bool) (key string, err error) {
	switch {
	case c.AllowAnonymous && httpAuth:
		return "http-allow-anonymous", errors.New("cannot be combined with --http-auth")
	case len(c.Hosts) > 0 && httpAuth:
		return "http-hosts", errors.New("has no effect with --http-auth")
	}
	for _, host := range c.Hosts {
		if host == "" || strings.Trim(strings.ToLower(host), "abcdefghijklmnopqrstuvwxyz0123456789.-_") != "" {
			return "http-hosts", fmt.Errorf("invalid host name %.100q: must have no scheme, port or wildcard", host)
		}
	}
	return "", nil
}

// httpHosts returns the names of the HTTP port, after the Kafka listeners are bound.
func (b *Broker) httpHosts() []string {
	hosts := slices.Clone(b.cfg.Console.Hosts)
	if name, err := os.Hostname(); err == nil {
		hosts = append(hosts, name)
	}
	for _, l := range b.kafka {
		hosts = append(hosts, l.advertised.Host)
	}
	for _, address := range append(SplitList(b.cfg.HTTP), b.cfg.PeerAdvertise) {
		if host, _, _ := net.SplitHostPort(address); host != "" {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// openGate gives the HTTP server the users and the ACLs, the console and the API, once the core is open.
func (b *Broker) openGate() {
	if b.gate == nil {
		return
	}

	opened := httpserver.Node{Accounts: httpAccounts{b.core.Server.Env, b.core.Server.Logins, b.core.Node, b.core.hub}}
	if !b.cfg.Console.Off {
		b.api = b.newAPI()
		b.core.drainHTTP = b.api.Drain
		opened.Page, opened.API = webui.Handler(), b.api
	}
	b.gate.Open(opened)
}

func (b *Broker) newAPI() *api.API {
	n := b.core.Node
	return api.New(api.Config{
		Node: b, Dial: b.core.Dial, Seed: request.NodeAddress(n.NodeID()), Caller: request.SessionFrom,
		Listeners: b.clientListeners,
		NodeID:    n.NodeID(), ClusterID: n.ClusterID(), Version: b.cfg.Version, Schemas: b.cfg.Console.Schemas,
		Now: time.Now, MemoryBytes: b.cfg.Memory.HTTP(api.MemoryBytesDefault), Decompressors: b.core.Server.Config.Decompressors,
		LogLimit: func(reached sharedlimit.Event) { b.core.Server.LogLimit(reached) },
	})
}

// Authorize implements api.Node. It records only a denial that takes effect, because the Kafka
// request that follows records any other.
func (b *Broker) Authorize(ctx context.Context, caller *request.Session, action string, op acl.Operation, r acl.Resource) error {
	switch g := b.core.Server.Guard(ctx, request.Access{Session: caller, Action: action}); {
	case g.Allows(op, r) || g.Authorize(op, r):
		return nil
	case g.Unconfirmed:
		return request.ErrUnconfirmed
	}
	return request.ErrDenied
}

// Audit implements api.Node.
func (b *Broker) Audit(caller *request.Session, event audit.Event) {
	b.core.Server.Audit(caller, event)
}

// Batching implements api.Node.
func (b *Broker) Batching(topic string) produce.Batching {
	view := b.core.Node.Topics()
	t, ok := view.ByName(topic)
	if !ok {
		return produce.Batching{}
	}
	return produce.Batching{
		BytesMax:   b.core.Node.BatchBytesMax(t),
		TopicScope: settings.TopicKeys(t.Settings).AcrossPartitions(),
	}
}

// MetadataStamp implements api.Node. Below cluster version 6, a node may add partitions without the
// metadata barrier.
func (b *Broker) MetadataStamp() produce.Stamp {
	n := b.core.Node
	leased := n.Leased() // first, because a lease says nothing about a view that was read earlier
	view := n.Topics()
	return produce.Stamp{
		State:   [2]any{view, n.Changed()},
		Current: b.cfg.PeerListen == "",
		Leased:  leased && view.Version() >= metadata.Version6,
	}
}

// clientListeners is api.Config.Listeners.
func (b *Broker) clientListeners() (all []api.Listener) {
	for _, l := range b.kafka {
		servers := []string{}
		for _, node := range b.core.Node.Brokers() {
			if at, ok := node.At(l.config.Name); ok {
				servers = append(servers, joinAddress(at.Host, at.Port))
			}
		}
		all = append(all, api.Listener{
			Name: l.config.Name, BootstrapServers: servers, SecurityProtocol: l.config.protocol(),
			SASLMechanisms: append([]string{}, l.config.SASL...), ClientCertificate: l.config.TLS.ClientCA != "",
		})
	}
	return all
}

// isAnonymous reports whether the listener's clients need not authenticate.
func (l ListenerConfig) isAnonymous() bool { return len(l.SASL) == 0 && l.TLS.ClientCA == "" }

// ConsoleURL returns the address of the console for a browser, or "" if the console is off or its
// access rules admit no client at any address of Config.HTTP.
func (b *Broker) ConsoleURL() string {
	if b.api == nil {
		return ""
	}

	scheme := "http://"
	open := b.gate.Console == httpserver.Anywhere || b.gate.Login != nil && b.cfg.HTTPTLS.Cert != ""
	if b.cfg.HTTPTLS.Cert != "" {
		scheme = "https://"
	}
	for _, socket := range b.httpSockets.sockets {
		switch address := addressOf(socket); {
		case address.Addr().IsUnspecified() && open:
			return scheme + joinAddress(b.kafka[0].advertised.Host, int32(address.Port())) + "/"
		case address.Addr().IsUnspecified():
			return scheme + joinAddress("localhost", int32(address.Port())) + "/"
		case address.Addr().IsLoopback() || open:
			return scheme + address.String() + "/"
		}
	}
	return ""
}

// logConsole logs where the console is, and warns if it is open to all.
func (b *Broker) logConsole() {
	if b.api == nil {
		return
	}
	log, url := b.cfg.Logger, b.ConsoleURL()
	switch {
	case url == "":
		log.Info("the console is unreachable because --http has no loopback address", "hint", "add one, or set --http-auth with TLS")
	case b.gate.Console == httpserver.Nowhere:
		log.Info("serving the console", "url", url, "access", "login")
	case b.gate.Console == httpserver.Anywhere:
		log.Info("serving the console", "url", url, "access", "anonymous")
	default:
		log.Info("serving the console", "url", url, "access", "loopback")
	}
	if b.cfg.Console.AllowAnonymous && b.httpSockets.isPublic() {
		log.Warn("console and HTTP API open beyond loopback without authentication; every client that reaches the port is User:ANONYMOUS",
			"listening", b.httpSockets.String(), "hint", "replace --http-allow-anonymous with --http-auth: see docs/security.md")
	}
}
