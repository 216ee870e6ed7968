package serve

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/metricsflag"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/certfile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// protectionOptions holds the flags of serve that secure the peer and HTTP ports, and the audit
// log.
type protectionOptions struct {
	clusterSecretFile string
	peerTLS           broker.PeerTLS
	httpTLS           certfile.Files
	httpAuth          bool
	console           broker.ConsoleConfig
	auditLog          string
	initialACLMode    acl.Mode
	// The secrets in these files are stored in metricsToken and console.SignOn.
	metricsTokenFile, clientSecretFile string
	metricsToken                       secret.Value
}

func (o *protectionOptions) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&o.clusterSecretFile, "cluster-secret-file", "", "`FILE` from \"oncemq secret new\", the same on all nodes, which turns on mutual TLS between them; reloaded when it changes")
	flags.StringVar((*string)(&o.peerTLS), "peer-tls", "", "`MODE` of TLS between nodes: required, off, or optional during a migration (default: required with --cluster-secret-file, else off)")
	certificateFlags(flags, &o.httpTLS, "http-", "http")
	flags.BoolVar(&o.httpAuth, "http-auth", false, "require a login on --http, except for /livez and /readyz, even if a Kafka listener needs none; needs TLS or loopback")
	metricsflag.AddTokenFlag(flags, &o.metricsTokenFile)
	flags.StringVar(&o.console.SignOn.ID, "oidc-client-id", "", "client `ID` of the console at --oauth-issuer, which turns on single sign-on with OpenID Connect")
	flags.StringVar(&o.clientSecretFile, "oidc-client-secret-file", "", "`FILE` with the secret of --oidc-client-id, unless that is a public client")
	flags.StringSliceVar(&o.console.SignOn.Scopes, "oidc-scopes", nil, "`SCOPES` that single sign-on requests besides openid, such as profile,groups,offline_access")
	flags.StringVar((*string)(&o.initialACLMode), "initial-acl-mode", "", "`MODE` for a cluster that has no ACL mode yet: enforce, audit or off (default: enforce once logins are required)")
	flags.BoolVar(&o.console.AllowAnonymous, "http-allow-anonymous", false, "open the console and the HTTP API to every client that reaches --http, as User:ANONYMOUS, not only to loopback")
	flags.StringSliceVar(&o.console.Hosts, "http-hosts", nil, "host names for --http-allow-anonymous and for /metrics on loopback, `NAME[,...]`, besides IP addresses, localhost and the node's own")
	flags.BoolVar(&o.console.Off, "no-console", false, "serve neither the web console nor the HTTP API on --http")
	flags.StringVar(&o.auditLog, "audit-log", "", "`FILE` to which logins, denials, administrative changes and reads over HTTP are appended as JSON lines")
	cmdutil.CompleteWord(cmd, "initial-acl-mode", string(acl.Enforce), string(acl.Audit), string(acl.Off))
	cmdutil.CompleteWord(cmd, "peer-tls", string(broker.PeerTLSRequired), string(broker.PeerTLSOptional), string(broker.PeerTLSOff))
}

// applyProtection validates o.protection against the listeners, and expands its paths.
func (o *serveOptions) applyProtection(cfg *config.Config) (err error) {
	p := &o.protection
	for _, file := range []struct {
		flag string
		path *string
	}{
		{"cluster-secret-file", &p.clusterSecretFile}, {"http-tls-cert", &p.httpTLS.Cert}, {"http-tls-key", &p.httpTLS.Key}, {"audit-log", &p.auditLog},
		{"http-tls-cert-password-file", &p.httpTLS.CertPassword.File}, {"http-tls-key-password-file", &p.httpTLS.KeyPassword.File},
		{metricsflag.TokenFlag, &p.metricsTokenFile}, {"oidc-client-secret-file", &p.clientSecretFile},
	} {
		if cfg.IsSet(file.flag) && *file.path == "" { // often an unset shell variable
			return fmt.Errorf("%s: empty file name", cfg.Source(file.flag))
		}
		if *file.path, err = cmdutil.ExpandHome(*file.path); err != nil {
			return fmt.Errorf("%s: %w", cfg.Source(file.flag), err)
		}
	}
	if err := o.checkPeerTLS(cfg); err != nil {
		return err
	}
	if p.httpTLS != (certfile.Files{}) && (p.httpTLS.Cert == "" || p.httpTLS.Key == "") {
		return errors.New("--http-tls-cert and --http-tls-key must be given together; they may be the same file")
	}
	if err := (broker.Config{HTTP: o.http, HTTPTLS: p.httpTLS, HTTPAuth: p.httpAuth}).CheckHTTPAuth(); err != nil {
		return fmt.Errorf("%s: %w", cfg.Source("http-auth"), err)
	}
	if key, err := p.console.Check(p.httpAuth); err != nil {
		return fmt.Errorf("%s: %w", cfg.Source(key), err)
	}
	if p.httpTLS.Cert != "" {
		if err := p.httpTLS.Check(broker.OpenTLSFile); err != nil {
			return fmt.Errorf("%s: %w", cfg.Source("http-tls-cert"), err)
		}
	}
	return cmp.Or(o.loadHTTPLogins(cfg), o.checkACLMode(cfg))
}

// loadHTTPLogins reads and validates the metrics token and the client of single sign-on.
func (o *serveOptions) loadHTTPLogins(cfg *config.Config) (err error) {
	p := &o.protection
	if p.metricsToken, err = metricsflag.ReadToken(p.metricsTokenFile); err != nil {
		return fmt.Errorf("%s: %w", cfg.Source(metricsflag.TokenFlag), err)
	}

	if p.clientSecretFile != "" {
		if p.console.SignOn.Secret, err = cmdutil.ReadPasswordFile(p.clientSecretFile); err != nil {
			return fmt.Errorf("%s: %w", cfg.Source("oidc-client-secret-file"), err)
		}
	}
	if _, err := (broker.Config{Listeners: o.listeners, Console: p.console}).NewSignOn(); err != nil {
		return fmt.Errorf("%s: %w", cfg.Source("oidc-client-id"), err)
	}
	return nil
}

// ports returns the part of the broker's configuration that decides who must log in.
func (o *serveOptions) ports() broker.Config {
	return broker.Config{Listen: o.listen, Listeners: o.listeners, HTTP: o.http, HTTPAuth: o.protection.httpAuth}
}

// checkACLMode also finds a new cluster that would enforce ACLs without a super user. For an existing
// one, only its metadata can tell.
func (o *serveOptions) checkACLMode(cfg *config.Config) error {
	mode := o.protection.initialACLMode
	if cfg.IsSet("initial-acl-mode") && mode.Check() != nil {
		return fmt.Errorf("%s: invalid value %.100q: must be enforce, audit or off", cfg.Source("initial-acl-mode"), mode)
	}

	enforces := mode == acl.Enforce || mode == "" && o.ports().LoginRule() == broker.RequiredLogins
	if !enforces || o.firstAdmin.Name != "" || len(o.peers.join) > 0 || !bootstrap.IsEmpty(vfs.OS(), o.data) {
		return nil
	}

	static, err := cfg.Settings()
	if err == nil && settings.Defaults().With(static).SuperUsers == "" {
		return broker.ErrNoSuperUser
	}
	return err
}

// checkPeerTLS also rejects authenticated clients beside a peer port that is open by oversight,
// through which anyone could bypass the login.
func (o *serveOptions) checkPeerTLS(cfg *config.Config) error {
	p := &o.protection
	p.peerTLS = broker.PeerTLS(strings.ToLower(string(p.peerTLS)))
	if err := p.peerTLS.Check(p.clusterSecretFile); err != nil {
		return fmt.Errorf("%s: %w", cfg.Source("peer-tls"), err)
	}
	authenticates := p.httpAuth ||
		slices.ContainsFunc(o.listeners, func(l broker.ListenerConfig) bool { return len(l.SASL) > 0 || l.TLS.ClientCA != "" })
	switch {
	case p.peerTLS == broker.PeerTLSOff:
	case p.clusterSecretFile != "":
		_, err := broker.ReadClusterSecret(p.clusterSecretFile)
		return err
	case authenticates && o.peers.listen != "":
		return fmt.Errorf("%s: clients must authenticate, but anyone who reaches this port could join the cluster; "+
			"set --cluster-secret-file (see `oncemq secret new`), or --peer-tls=off on a trusted network", cfg.Source("peer-listen"))
	}
	return nil
}

// firstAdminOptions are the flags of serve that give a new cluster its first user.
type firstAdminOptions struct {
	broker.FirstAdmin
	passwordFile string
}

func (o *firstAdminOptions) addFlags(flags *pflag.FlagSet) {
	flags.StringVar(&o.Name, "bootstrap-user", "", "`NAME` of a super user that is created if the cluster never had a user; a new cluster then enforces ACLs")
	flags.StringVar(&o.passwordFile, "bootstrap-password-file", "", "`FILE` with the password of --bootstrap-user")
}

// load validates the flags and reads the password. An empty value is an error, since it often comes
// from an unset shell variable and would leave the cluster open.
func (o *firstAdminOptions) load(cfg *config.Config) (err error) {
	if !cfg.IsSet("bootstrap-user") && !cfg.IsSet("bootstrap-password-file") {
		return nil
	}
	if !cfg.IsSet("bootstrap-user") || !cfg.IsSet("bootstrap-password-file") {
		return fmt.Errorf("%s and %s must be given together", cfg.Source("bootstrap-user"), cfg.Source("bootstrap-password-file"))
	}
	if err := security.CheckUserName(o.Name); err != nil {
		return fmt.Errorf("%s: %w", cfg.Source("bootstrap-user"), err)
	}
	if o.Password, err = cmdutil.ReadPasswordFile(o.passwordFile); err != nil {
		return fmt.Errorf("%s: %w", cfg.Source("bootstrap-password-file"), err)
	}
	return nil
}
