package serve

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/security/certfile"
)

// listenerFlags returns the flags that configure l. They are the flags of the default listener,
// and the keys of a named one.
func listenerFlags(l *broker.ListenerConfig) *pflag.FlagSet {
	flags := pflag.NewFlagSet(l.Name, pflag.ContinueOnError)
	listenFlag(flags, &l.Listen, "listen", l.Listen, "address to listen on for Kafka clients, or a comma-separated list; if not given, also [::1]")
	flags.StringVar(&l.Advertise, "advertise", "", "address that clients are given to connect to (default: the last --listen, with the hostname in place of a wildcard)")
	certificateFlags(flags, &l.TLS, "", "listen")
	flags.StringVar(&l.TLS.ClientCA, "tls-client-ca", "", "`FILE` with CAs; clients of --listen then need a certificate from one of them")
	flags.StringVar(&l.TLS.ClientCAPassword.File, "tls-client-ca-password-file", "", "`FILE` with the password of the store in --tls-client-ca")
	flags.StringSliceVar(&l.SASL, "sasl", nil, "SASL `MECHANISMS` with which clients of --listen must log in: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER")
	flags.StringVar(&l.OAuth.JWKS, "oauth-jwks", "", "https `URL` or file of the key set that signs the tokens of OAUTHBEARER")
	flags.StringVar(&l.OAuth.CAFile, "oauth-ca", "", "`FILE` with the CAs that verify --oauth-jwks (default: the system's)")
	flags.StringVar(&l.OAuth.CAPassword.File, "oauth-ca-password-file", "", "`FILE` with the password of the store in --oauth-ca")
	flags.StringVar(&l.OAuth.Issuer, "oauth-issuer", "", "`ISSUER` that a token must have")
	flags.StringVar(&l.OAuth.Audience, "oauth-audience", "", "`AUDIENCE` that a token must include")
	flags.BoolVar(&l.OAuth.AllowUnverifiedAudience, "oauth-allow-unverified-audience", false, "without --oauth-audience, accept tokens with any audience or none")
	flags.StringVar(&l.OAuth.SubjectClaim, "oauth-subject-claim", "", "`NAME` of the token's claim that identifies the client (default: sub)")
	flags.StringVar(&l.OAuth.GroupsClaim, "oauth-groups-claim", "", "`NAME` of the token's claim that lists the client's groups, which ACLs name as Group:NAME (default: none)")
	flags.StringVar(&l.PrincipalPrefix, "principal-prefix", "", "`TEXT` that is put before the subjects of certificates and tokens, and before their groups")
	flags.StringSliceVar(&l.LocalUsers, "principal-local-users", nil, "local users, `NAME[,...]`, as which a certificate or token with the same name may log in; others with a local user's name are rejected")
	flags.StringVar(&l.PrincipalRules, "principal-mapping-rules", "", "`RULES` that turn a certificate's subject into a user name, as in Kafka's ssl.principal.mapping.rules")
	return flags
}

// certificateFlags defines the flags for the certificate and key of the port that addressFlag binds.
func certificateFlags(flags *pflag.FlagSet, files *certfile.Files, prefix, addressFlag string) {
	cert, key := prefix+"tls-cert", prefix+"tls-key"
	flags.StringVar(&files.Cert, cert, "", "PEM, DER, PKCS #12 or JKS `FILE` with the certificate chain for --"+addressFlag+", which turns on TLS; reloaded when it changes")
	flags.StringVar(&files.Key, key, "", "`FILE` with the key of --"+cert+"; may be the same file")
	flags.StringVar(&files.CertPassword.File, cert+"-password-file", "", "`FILE` with the password of the store in --"+cert+" (default: that of the key)")
	flags.StringVar(&files.KeyPassword.File, key+"-password-file", "", "`FILE` with the password of the key in --"+key+" (default: that of the store)")
}

// applyListeners stores the Kafka listeners in o, in the form of broker.Config.
func (o *serveOptions) applyListeners(cfg *config.Config) (err error) {
	if o.listeners, err = loadListeners(cfg, o.defaultListener); err != nil {
		return err
	}
	if first := &o.listeners[0]; first.Name == broker.DefaultListener {
		o.listen, o.advertise, first.Listen, first.Advertise = first.Listen, first.Advertise, "", ""
	}
	return nil
}

// loadListeners returns the validated Kafka listeners. Beside named ones, the default listener is
// among them only if its address is given.
func loadListeners(cfg *config.Config, defaultListener broker.ListenerConfig) (all []broker.ListenerConfig, err error) {
	if len(cfg.Listeners()) == 0 || cfg.IsSet("listen") {
		all = append(all, defaultListener)
	} else if err := checkDefaultListenerUnused(cfg); err != nil {
		return nil, err
	}
	for _, name := range cfg.Listeners() {
		l := broker.ListenerConfig{Name: name}
		if err := cfg.LoadListener(name, listenerFlags(&l)); err != nil {
			return nil, err
		}
		all = append(all, l)
	}
	for i := range all {
		if err := normalizeListener(cfg, &all[i]); err != nil {
			return nil, err
		}
	}
	if invalid, ok := errors.AsType[*broker.ListenerConfigError](broker.CheckListeners(all)); ok {
		return nil, fmt.Errorf("%s: %w", listenerSource(cfg, invalid.Name, invalid.Key), invalid.Err)
	}
	for _, l := range all {
		if l.OAuth.JWKS != "" {
			if err := l.OAuth.Check(); err != nil {
				return nil, fmt.Errorf("%s: %w", listenerSource(cfg, l.Name, "oauth-jwks"), err)
			}
		}
		if l.TLS == (certfile.Files{}) {
			continue
		}
		if err := l.TLS.Check(broker.OpenTLSFile); err != nil {
			return nil, fmt.Errorf("listener %s: %w", l.Name, err)
		}
	}
	return all, nil
}

// checkDefaultListenerUnused rejects the flags of a default listener that does not open. Their user
// would believe that they protect the named listeners.
func checkDefaultListenerUnused(cfg *config.Config) (err error) {
	listenerFlags(new(broker.ListenerConfig)).VisitAll(func(f *pflag.Flag) {
		if cfg.IsSet(f.Name) && err == nil {
			err = fmt.Errorf("%s: applies only to --listen, which is not given; add it, or for a named listener use --listener %s.%s=VALUE",
				cfg.Source(f.Name), cfg.Listeners()[0], f.Name)
		}
	})
	return err
}

// normalizeListener expands the paths of l, adds its passwords and puts its mechanisms in upper case.
// An empty value of a key that protects the listener is an error, since it often comes from an unset
// shell variable.
func normalizeListener(cfg *config.Config, l *broker.ListenerConfig) (err error) {
	l.TLS.CertPassword.Value, l.TLS.KeyPassword.Value = cfg.Password(l.Name, "tls-cert"), cfg.Password(l.Name, "tls-key")
	l.TLS.ClientCAPassword.Value = cfg.Password(l.Name, "tls-client-ca")
	for i, mechanism := range l.SASL {
		l.SASL[i] = strings.ToUpper(strings.TrimSpace(mechanism))
	}
	if key := config.ListenerKey(l.Name, "sasl"); cfg.IsSet(key) && len(l.SASL) == 0 {
		return fmt.Errorf("%s: at least one mechanism is required; remove the key for a listener without SASL", cfg.Source(key))
	}
	for _, file := range []struct {
		flag string
		path *string
	}{
		{"tls-cert", &l.TLS.Cert}, {"tls-key", &l.TLS.Key}, {"tls-client-ca", &l.TLS.ClientCA}, {"oauth-jwks", &l.OAuth.JWKS}, {"oauth-ca", &l.OAuth.CAFile},
		{"tls-cert-password-file", &l.TLS.CertPassword.File}, {"tls-key-password-file", &l.TLS.KeyPassword.File},
		{"tls-client-ca-password-file", &l.TLS.ClientCAPassword.File}, {"oauth-ca-password-file", &l.OAuth.CAPassword.File},
	} {
		key := config.ListenerKey(l.Name, file.flag)
		if cfg.IsSet(key) && *file.path == "" {
			return fmt.Errorf("%s: empty file name", cfg.Source(key))
		}
		if *file.path, err = cmdutil.ExpandHome(*file.path); err != nil {
			return fmt.Errorf("%s: %w", cfg.Source(key), err)
		}
	}
	return nil
}

// listenerSource names where a listener's key is set, or else how to set it.
func listenerSource(cfg *config.Config, listener, flag string) string {
	if key := config.ListenerKey(listener, flag); cfg.IsSet(key) {
		return cfg.Source(key)
	}
	return listenerArgument(listener, flag)
}

// listenerArgument returns how the command line names a listener's key.
func listenerArgument(listener, flag string) string {
	if listener == broker.DefaultListener {
		return "--" + flag
	}
	return "--" + config.ListenerFlag + " " + listener + "." + flag
}

// listenFlag defines a flag that takes a comma-separated list of addresses and may be repeated.
func listenFlag(flags *pflag.FlagSet, list *string, name, value, usage string) {
	*list = value
	flags.Var(&addressList{list: list}, name, usage)
}

// addressList is the value of a listenFlag. Its type is string, so that one address is written and
// printed as such.
type addressList struct {
	list     *string
	set      bool     // list no longer holds the default
	replaced []string // values that a later flag overrode
}

var _ pflag.SliceValue = (*addressList)(nil)

func (a *addressList) Type() string       { return "string" }
func (a *addressList) String() string     { return *a.list }
func (a *addressList) GetSlice() []string { return broker.SplitList(*a.list) }

// Replaced returns the values that a later flag overrode, about which the root command warns.
func (a *addressList) Replaced() []string { return a.replaced }

// Set adds to earlier addresses only if they are loopback addresses. A script that overrides a
// public address by appending a flag must not leave the port exposed.
func (a *addressList) Set(text string) error {
	if a.set && *a.list != text && slices.ContainsFunc(a.GetSlice(), broker.IsPublic) {
		a.replaced = append(a.replaced, *a.list)
		return a.Replace([]string{text})
	}
	return a.Append(text)
}

func (a *addressList) Append(text string) error {
	if a.set && *a.list != "" {
		return a.Replace([]string{*a.list, text})
	}
	return a.Replace([]string{text})
}

func (a *addressList) Replace(addresses []string) error {
	*a.list, a.set = strings.Join(addresses, ","), true
	return nil
}

// useBothLoopbacks makes the default --listen and --http bind ::1 as well as 127.0.0.1, because
// clients resolve localhost to either. The advertised address stays 127.0.0.1, which always exists.
func (o *serveOptions) useBothLoopbacks(cfg *config.Config) {
	onLocalhost := func(address string) string {
		_, port, _ := net.SplitHostPort(address)
		return net.JoinHostPort("localhost", port)
	}
	if !cfg.IsSet("listen") && o.listen != "" {
		o.listen, o.advertise = onLocalhost(o.listen), cmp.Or(o.advertise, o.listen)
	}
	if !cfg.IsSet("http") {
		o.http = onLocalhost(o.http)
	}
}

// nameListenFlag rewords a broker.ListenError to name the flag that sets the address. It returns
// other errors unchanged.
func nameListenFlag(err error) error {
	listenErr, ok := errors.AsType[*broker.ListenError](err)
	if !ok {
		return err
	}
	flag := map[broker.Listener]string{
		broker.KafkaListener: listenerArgument(listenErr.Name, "listen"), broker.PeerListener: "--peer-listen", broker.HTTPListener: "--http",
	}[listenErr.Listener]
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%s: %s is already in use: stop the other process or choose another port", flag, listenErr.Address)
	}
	return fmt.Errorf("%s: %w", flag, listenErr.Err)
}
