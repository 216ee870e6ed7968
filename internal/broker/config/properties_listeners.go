package config

import (
	"cmp"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

const plaintext = "PLAINTEXT"

// securityProtocols are the listener names that need no entry in listener.security.protocol.map.
var securityProtocols = []string{plaintext, "SSL", "SASL_PLAINTEXT", "SASL_SSL"}

// listenersMax limits the client listeners in a properties file.
const listenersMax = 100

// endpoint is an element of listeners or advertised.listeners.
type endpoint struct{ name, protocol, address string }

func (e endpoint) secure() bool { return e.protocol != plaintext }

// mapListeners sets the keys of the listeners in l. overridden reports whether a flag is set by its
// own name, in any source.
func (p *properties) mapListeners(l layer, overridden func(flag string) bool) error {
	listen, err := p.clientEndpoints("listeners")
	if err != nil {
		return err
	}
	advertised, err := p.clientEndpoints("advertised.listeners")
	if err != nil {
		return err
	}
	if len(listen) == 0 && len(p.list("listeners")) > 0 {
		return p.errorf("listeners", "no listener for clients; OnceMQ has no separate controller nodes")
	}
	if protocols, _ := p.protocols(); len(listen)+len(advertised) == 0 && protocols[plaintext] != plaintext {
		return p.errorf("listener.security.protocol.map", "listener PLAINTEXT has the protocol %.100q, but listeners is not set; set it", protocols[plaintext])
	}
	oneAddress := overridden("advertise") || len(addressesOf(advertised)) == 1 ||
		len(advertised) == 0 && (overridden("listen") || len(addressesOf(listen)) <= 1)
	if oneAddress && !slices.ContainsFunc(slices.Concat(listen, advertised), endpoint.secure) {
		p.mergeListeners(l, addressesOf(listen), addressesOf(advertised))
		return nil
	}
	return p.nameListeners(l, listen, advertised)
}

// mergeListeners makes plaintext listeners with one advertised address the default listener.
func (p *properties) mergeListeners(l layer, listen, advertised []string) {
	if len(advertised) > 0 {
		l["advertise"] = entry{advertised[0], p.source("advertised.listeners")}
	}
	if _, hasListen := p.values["listen"]; len(listen) > 0 {
		l["listen"] = entry{strings.Join(listen, ","), p.source("listeners")}
	} else if len(advertised) > 0 && !hasListen {
		// Kafka's default. Without either setting, the file does not ask for an open port.
		l["listen"] = entry{":9092", p.source("advertised.listeners")}
	}
}

// nameListeners maps each of Kafka's listeners to one of its own. The only one, or else the one
// between brokers, becomes the default listener. Every broker has that one, so it keeps its name
// while a rolling restart adds a second.
func (p *properties) nameListeners(l layer, listen, advertised []endpoint) error {
	for _, a := range advertised {
		if !slices.ContainsFunc(listen, func(e endpoint) bool { return e.name == a.name }) {
			return p.errorf("advertised.listeners", "listener %.100s is not in listeners", a.name)
		}
	}
	for _, e := range listen {
		name := strings.ToLower(strings.ReplaceAll(e.name, "-", "_"))
		if len(listen) == 1 || e.name == p.interBrokerListener() {
			name = metadata.DefaultListener
		}
		if err := metadata.CheckListenerName(name); err != nil {
			return p.errorf("listeners", "%w", err)
		}
		if _, duplicate := l[ListenerKey(name, "listen")]; duplicate {
			return p.errorf("listeners", "listener %s is given more than once", name)
		}
		l[ListenerKey(name, "listen")] = entry{e.address, p.source("listeners")}
		if at := slices.IndexFunc(advertised, func(a endpoint) bool { return a.name == e.name }); at >= 0 {
			l[ListenerKey(name, "advertise")] = entry{advertised[at].address, p.source("advertised.listeners")}
		}
		if err := (securedListener{p, l, e, name}).mapSecurity(); err != nil {
			return err
		}
	}
	return nil
}

func (p *properties) interBrokerListener() string {
	return strings.ToUpper(cmp.Or(p.values["inter.broker.listener.name"], p.values["security.inter.broker.protocol"], plaintext))
}

// clientEndpoints parses a list of NAME://HOST:PORT, without the controller's listeners.
func (p *properties) clientEndpoints(property string) (endpoints []endpoint, err error) {
	protocols, controllers := p.protocols()
	for _, listener := range p.list(property) {
		name, address, ok := strings.Cut(listener, "://")
		e := endpoint{strings.ToUpper(name), protocols[strings.ToUpper(name)], address}
		switch {
		case !ok:
			return nil, p.errorf(property, "%.300q is not NAME://HOST:PORT", listener)
		case e.protocol == "":
			return nil, p.errorf(property, "listener %.100q is not in listener.security.protocol.map", e.name)
		case !slices.Contains(securityProtocols, e.protocol):
			return nil, p.errorf("listener.security.protocol.map", "listener %.100s has the protocol %.100q: must be one of %s",
				e.name, e.protocol, strings.Join(securityProtocols, ", "))
		case len(endpoints) == listenersMax:
			return nil, p.errorf(property, "more than %d listeners", listenersMax)
		}
		if e.secure() && (controllers[e.name] || e.name == p.interBrokerListener()) {
			p.securePeers = e
		}
		if controllers[e.name] {
			p.ignoreListener(e.name, "")
		} else {
			endpoints = append(endpoints, e)
		}
	}
	return endpoints, nil
}

// addressesOf returns the different addresses of endpoints.
func addressesOf(endpoints []endpoint) (addresses []string) {
	for _, e := range endpoints {
		if !slices.Contains(addresses, e.address) {
			addresses = append(addresses, e.address)
		}
	}
	return addresses
}

// protocols returns the security protocol of each listener name, and the controller's names.
func (p *properties) protocols() (byName map[string]string, controllers map[string]bool) {
	byName, controllers = map[string]string{}, map[string]bool{}
	for name := range strings.SplitSeq(strings.ToUpper(cmp.Or(p.values["controller.listener.names"], "CONTROLLER")), ",") {
		name = strings.TrimSpace(name)
		byName[name], controllers[name] = plaintext, true
	}
	for _, protocol := range securityProtocols {
		byName[protocol] = protocol
	}
	for _, pair := range p.list("listener.security.protocol.map") {
		name, protocol, _ := strings.Cut(strings.ToUpper(pair), ":")
		byName[strings.TrimSpace(name)] = strings.TrimSpace(protocol)
	}
	return byName, controllers
}
