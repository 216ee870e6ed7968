package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/certfile"
	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

// DefaultListener is the name of the Kafka listener that Config.Listen binds.
const DefaultListener = request.DefaultListener

// principalPrefixMax limits ListenerConfig.PrincipalPrefix, in bytes.
const principalPrefixMax = 64

// ListenerConfig configures one Kafka listener.
type ListenerConfig struct {
	// Name is the same on all nodes: clients get the addresses of the listener that they came by.
	Name string
	// Listen and Advertise are like the fields of Config.
	Listen, Advertise string
	// TLS turns on TLS, and with a ClientCA authentication by certificate.
	TLS certfile.Files
	// SASL lists the enabled mechanisms. With any, clients must log in.
	SASL []string
	// OAuth says which tokens OAUTHBEARER accepts. Its Logger is ignored.
	OAuth oauth.Config
	// PrincipalPrefix is put before the subjects of certificates and tokens.
	PrincipalPrefix string
	// LocalUsers are the local users whose names a certificate or token may have.
	LocalUsers []string
	// PrincipalRules map the subjects of certificates. See security.ParseMappingRules.
	PrincipalRules string
}

// ListenerConfigError reports an invalid ListenerConfig.
type ListenerConfigError struct {
	Name string
	Key  string // as in the configuration file, such as tls-cert
	Err  error
}

// Error implements error.
func (e *ListenerConfigError) Error() string {
	return fmt.Sprintf("listener %.100s: %s: %v", e.Name, e.Key, e.Err)
}

// CheckListeners validates all Kafka listeners of a broker, without reading their files. The error
// is a *ListenerConfigError.
func CheckListeners(listeners []ListenerConfig) error {
	for i, l := range listeners {
		key, err := l.check()
		if err == nil {
			key, err = l.checkAgainst(listeners[:i])
		}
		if err != nil {
			return &ListenerConfigError{l.Name, key, err}
		}
	}
	return nil
}

// check returns the key that is invalid, and why.
func (l ListenerConfig) check() (key string, err error) {
	if err := metadata.CheckListenerName(l.Name); err != nil {
		return "listen", err
	}
	switch {
	case l.Name == string(HTTPListener) || l.Name == string(PeerListener):
		return "listen", fmt.Errorf("the listener name %s is reserved", l.Name)
	case l.Listen == "":
		return "listen", errors.New("HOST:PORT is required")
	case l.TLS.Cert == "" && l.TLS != certfile.Files{}:
		return "tls-cert", errors.New("a certificate file is required with the other tls keys")
	case l.TLS.Key == "" && l.TLS.Cert != "":
		return "tls-key", errors.New("a key file is required with tls-cert; it may be the same file")
	case l.TLS.ClientCA == "" && l.TLS.ClientCAPassword.File != "":
		return "tls-client-ca", errors.New("a CA file is required with tls-client-ca-password-file")
	case l.PrincipalRules != "" && (l.TLS.ClientCA == "" || len(l.SASL) > 0):
		return "principal-mapping-rules", errors.New("has no effect unless the listener has tls-client-ca and no sasl")
	case len(l.LocalUsers) > 0 && !l.takesTokens() && (l.TLS.ClientCA == "" || len(l.SASL) > 0):
		return "principal-local-users", errors.New("has no effect unless the listener's clients log in with tokens or certificates")
	case slices.ContainsFunc(l.LocalUsers, func(name string) bool {
		return security.CheckUserName(name) != nil || strings.HasPrefix(name, security.UserPrefix)
	}):
		return "principal-local-users", errors.New("must be user names, without User: or a wildcard")
	case len(l.PrincipalPrefix) > principalPrefixMax || strings.ContainsFunc(l.PrincipalPrefix, func(c rune) bool { return !unicode.IsPrint(c) }):
		return "principal-prefix", fmt.Errorf("must be at most %d bytes of printable text", principalPrefixMax)
	}
	if _, err := security.ParseMappingRules(l.PrincipalRules); err != nil {
		return "principal-mapping-rules", err
	}
	if err := CheckAddresses(SplitList(l.Listen)...); err != nil {
		return "listen", err
	}
	if err := CheckAddresses(cmp.Or(l.Advertise, MainAddress(l.Listen))); err != nil {
		return "advertise", err
	}
	if key, err := l.checkSASL(); err != nil {
		return key, err
	}
	if slices.Contains(l.SASL, sasl.Plain) && l.TLS.Cert == "" && slices.ContainsFunc(SplitList(l.Listen), IsPublic) {
		return "sasl", errors.New("PLAIN would send passwords over the network unencrypted; " +
			"set tls-cert and tls-key, listen on loopback, or use SCRAM-SHA-512")
	}
	return "", nil
}

// checkAgainst is check for conflicts with the listeners before l.
func (l ListenerConfig) checkAgainst(others []ListenerConfig) (key string, err error) {
	if len(others) == metadata.ListenersMax {
		return "listen", fmt.Errorf("a broker can have at most %d listeners", metadata.ListenersMax)
	}
	for _, other := range others {
		if other.Name == l.Name {
			return "listen", errors.New("the listener is given more than once")
		}
		for _, address := range SplitList(l.Listen) {
			if slices.ContainsFunc(SplitList(other.Listen), func(taken string) bool { return overlap(address, taken) }) {
				return "listen", fmt.Errorf("listener %s uses %s too; each listener needs its own port", other.Name, address)
			}
		}
		if l.Advertise != "" && l.Advertise == other.Advertise && !strings.HasSuffix(l.Advertise, ":0") {
			return "advertise", fmt.Errorf("listener %s advertises %s too", other.Name, l.Advertise)
		}
	}
	return "", nil
}

// overlap reports whether two valid addresses are certain to need the same socket.
func overlap(a, b string) bool {
	hostA, portA, _ := SplitAddress(a)
	hostB, portB, _ := SplitAddress(b)
	return portA != 0 && portA == portB && (hostA == hostB || isWildcard(hostA) || isWildcard(hostB))
}

// kafkaListeners returns all Kafka listeners of c, with the default one first.
func (c Config) kafkaListeners() []ListenerConfig {
	all := slices.Clone(c.Listeners)
	first := ListenerConfig{Name: DefaultListener}
	if at := slices.IndexFunc(all, func(l ListenerConfig) bool { return l.Name == DefaultListener }); at >= 0 {
		first = all[at]
		all = slices.Delete(all, at, at+1)
	} else if c.Listen == "" {
		return all
	}
	first.Listen, first.Advertise = cmp.Or(first.Listen, c.Listen), cmp.Or(first.Advertise, c.Advertise)
	return slices.Insert(all, 0, first)
}

// kafkaListener is a bound Kafka listener.
type kafkaListener struct {
	config     ListenerConfig
	sockets    *listenerSet
	advertised metadata.Listener
	served     *request.Listener
}

func (l *kafkaListener) advertisedAddress() string {
	return joinAddress(l.advertised.Host, l.advertised.Port)
}

func joinAddress(host string, port int32) string {
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}

// protocol returns the security.protocol that clients need.
func (l ListenerConfig) protocol() string {
	protocol := "PLAINTEXT"
	if l.TLS.Cert != "" {
		protocol = "SSL"
	}
	if len(l.SASL) > 0 {
		return "SASL_" + protocol
	}
	return protocol
}

// listenForClients binds a Kafka listener and adds it to b.kafka.
func (b *Broker) listenForClients(ctx context.Context, config ListenerConfig) (err error) {
	l := &kafkaListener{config: config, advertised: metadata.Listener{Name: config.Name}}
	l.served = &request.Listener{Name: config.Name, SASL: config.SASL, PrincipalPrefix: config.PrincipalPrefix, LocalUsers: config.LocalUsers}
	if l.served.PrincipalRules, err = security.ParseMappingRules(config.PrincipalRules); err != nil {
		return err
	}
	if config.TLS.Cert != "" {
		if l.served.TLS, err = b.openTLS(config.Name, config.TLS); err != nil {
			return err
		}
	}
	if config.takesTokens() {
		if l.served.Tokens, err = b.openTokens(ctx, config); err != nil {
			return err
		}
	}
	if l.sockets, err = b.listen(ctx, KafkaListener, config.Listen); err != nil {
		if listenErr, ok := errors.AsType[*ListenError](err); ok {
			listenErr.Name = config.Name
		}
		return err
	}
	b.kafka = append(b.kafka, l)
	l.advertised.Host, l.advertised.Port, err = advertisedAddress(cmp.Or(config.Advertise, MainAddress(config.Listen)), l.sockets.Addr())
	return err
}

// namedListeners returns node.Config.Listeners.
func (b *Broker) namedListeners() (all []metadata.Listener) {
	if len(b.kafka) == 1 && b.kafka[0].config.Name == DefaultListener {
		return nil
	}
	for _, l := range b.kafka {
		all = append(all, l.advertised)
	}
	return all
}

// describeListeners returns the settings by which Kafka would describe the listeners.
func (b *Broker) describeListeners() map[string]string {
	var listen, advertised, protocols, mechanisms []string
	for _, l := range b.kafka {
		name := strings.ToUpper(l.config.Name)
		if len(b.kafka) == 1 && l.config.Name == DefaultListener {
			name = l.config.protocol()
		}
		listen, advertised = append(listen, name+"://"+MainAddress(l.config.Listen)), append(advertised, name+"://"+l.advertisedAddress())
		protocols, mechanisms = append(protocols, name+":"+l.config.protocol()), append(mechanisms, l.config.SASL...)
	}
	described := map[string]string{"listeners": strings.Join(listen, ","), "advertised.listeners": strings.Join(advertised, ",")}
	if b.namedListeners() != nil {
		described["listener.security.protocol.map"] = strings.Join(protocols, ",")
	}
	slices.Sort(mechanisms)
	if len(mechanisms) > 0 {
		described["sasl.enabled.mechanisms"] = strings.Join(slices.Compact(mechanisms), ",")
	}
	b.describeAuthentication(described)
	return described
}

// describeAuthentication adds the settings that have one value for all listeners. Where listeners
// differ, it reports the weakest checks and the first mapping rules.
func (b *Broker) describeAuthentication(described map[string]string) {
	var mutual, oneWay bool
	for _, l := range slices.Backward(b.kafka) {
		c := l.config
		mutual, oneWay = mutual || c.TLS.ClientCA != "", oneWay || c.TLS.Cert != "" && c.TLS.ClientCA == ""
		if c.PrincipalRules != "" {
			described["ssl.principal.mapping.rules"] = c.PrincipalRules
		}
		if c.OAuth.AllowUnverifiedAudience {
			described["sasl.oauthbearer.allow.unverified.audience"] = "true"
		}
	}
	if mutual && !oneWay {
		described["ssl.client.auth"] = "required"
	}
}

func (b *Broker) endpoints() (all []net.Listener) {
	for _, l := range b.kafka {
		all = append(all, server.Endpoint{Listener: l.sockets, Config: l.served})
	}
	return all
}

// logListeners logs what the line "ready" does not say, and warns of listeners that are open to all
// or to nobody.
func (b *Broker) logListeners() {
	for _, l := range b.kafka {
		if l.config.Name != DefaultListener || l.config.protocol() != "PLAINTEXT" {
			b.cfg.Logger.Info("listening for clients", "listener", l.config.Name, "protocol", l.config.protocol(),
				"listening", l.sockets.String(), "advertised", l.advertisedAddress())
		}
		if l.sockets.isPublic() && l.config.isAnonymous() {
			b.cfg.Logger.Warn("listening beyond loopback without authentication; every client that reaches the port is User:ANONYMOUS",
				"listener", l.config.Name, "listening", l.sockets.String(), "hint", "set sasl or tls-client-ca: see docs/security.md")
		}
		b.warnOfUnusableListener(l)
	}
	b.warnOfUnusableAdmin()
}

// ListenerAddr is Addr for the Kafka listener with this name. It returns "" if there is none.
func (b *Broker) ListenerAddr(name string) string {
	for _, l := range b.kafka {
		if l.config.Name == name {
			return l.sockets.Addr().String()
		}
	}
	return ""
}
