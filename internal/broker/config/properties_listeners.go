package config

import (
	"cmp"
	"slices"
	"strings"
)

const plaintext = "PLAINTEXT"

// securityProtocols are the listener names that need no entry in listener.security.protocol.map.
var securityProtocols = []string{plaintext, "SSL", "SASL_PLAINTEXT", "SASL_SSL"}

// mapListeners sets listen and advertise in l.
func (p *properties) mapListeners(l layer) error {
	listen, err := p.clientAddresses("listeners")
	if err != nil {
		return err
	}
	if p.advertised, err = p.clientAddresses("advertised.listeners"); err != nil {
		return err
	}
	if len(p.advertised) > 0 {
		l["advertise"] = entry{p.advertised[0], p.source("advertised.listeners")}
	}
	_, hasListen := p.values["listen"]
	switch {
	case len(listen) > 0:
		l["listen"] = entry{strings.Join(listen, ","), p.source("listeners")}
	case len(p.list("listeners")) > 0:
		return p.errorf("listeners", "no listener for clients; OnceMQ has no separate controller nodes")
	case len(p.advertised) > 0 && !hasListen:
		// Kafka's default. Without either setting, the file does not ask for an open port.
		l["listen"] = entry{":9092", p.source("advertised.listeners")}
	}
	return nil
}

// clientAddresses returns the different HOST:PORT in a list of NAME://HOST:PORT, without those of
// the controller. A listener that is not plain text is an error, also for the controller.
func (p *properties) clientAddresses(property string) (addresses []string, err error) {
	protocols, controllers := p.protocols()
	for _, listener := range p.list(property) {
		name, address, ok := strings.Cut(listener, "://")
		name = strings.ToUpper(name)
		switch protocol := protocols[name]; {
		case !ok:
			return nil, p.errorf(property, "%.300q is not NAME://HOST:PORT", listener)
		case protocol == "":
			return nil, p.errorf(property, "listener %.100q is not in listener.security.protocol.map", name)
		case protocol != plaintext:
			return nil, p.errorf(property, "listener %.100s uses %.100s, but TLS and authentication are not supported yet", name, protocol)
		case len(addresses) == listenersMax:
			return nil, p.errorf(property, "more than %d listeners", listenersMax)
		case !controllers[name] && !slices.Contains(addresses, address):
			addresses = append(addresses, address)
		}
	}
	return addresses, nil
}

// listenersMax limits the client listeners in a properties file.
const listenersMax = 100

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

// checkAdvertised rejects a file for which Kafka would give the clients of each listener their own
// address, unless another key or source picks one. Any guess would make some clients hang.
func (c *Config) checkAdvertised() error {
	p := c.properties
	name, addresses := "advertised.listeners", p.advertised
	if !c.IsSet("advertise") && c.Source("listen") == p.source("listeners") {
		name, addresses = "listeners", strings.Split(c.entries["listen"].value, ",")
	} else if c.Source("advertise") != p.source(name) {
		return nil
	}
	if len(addresses) > 1 {
		return p.errorf(name, "OnceMQ advertises one address to the clients of all listeners; "+
			"set --advertise to the one of %.1000s that they all reach", strings.Join(addresses, ", "))
	}
	return nil
}
