package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/textfile"
)

// kafkaFlags maps the Kafka settings that are flags here to those flags.
var kafkaFlags = map[string]string{
	"listeners": "listen", "advertised.listeners": "advertise",
	"log.dirs": "data", "log.dir": "data", "broker.rack": "rack",
}

// topologyProperties describe the listeners and the node. They are checked, and set no value.
var topologyProperties = []string{"listener.security.protocol.map", "node.id", "broker.id"}

// ignoredPrefixes start the names of the Kafka settings, including those of Kafka 3 and of its
// distributions, that affect neither data nor security here. Supported settings take precedence.
var ignoredPrefixes = []string{
	// KRaft, ZooKeeper and Kafka's replication protocol. checkCluster reads some of them.
	"broker.heartbeat.", "broker.id.generation.", "broker.session.", "control.plane.", "controlled.shutdown.",
	"controller.", "initial.broker.", "inter.broker.", "leader.imbalance.", "metadata.", "process.roles", "replica.",
	"reserved.broker.", "zookeeper.",
	// Threads, sockets, buffers and files.
	"background.threads", "delete.records.purgatory.", "early.start.listeners", "fetch.purgatory.", "group.coordinator.",
	"log.cleaner.", "log.dir.failure.", "log.flush.", "log.index.", "log.preallocate", "log.roll.jitter.",
	"log.segment.delete.delay.", "max.request.partition.", "num.io.threads", "num.network.threads", "num.recovery.threads.",
	"num.replica.", "offsets.commit.", "offsets.load.", "offsets.topic.compression.", "producer.purgatory.",
	"queued.max.requests", "request.timeout.ms", "socket.connection.", "socket.listen.", "socket.receive.", "socket.send.",
	// The tuning of the group protocols, and of the share coordinator.
	"errors.deadletterqueue.", "group.consumer.", "group.share.", "group.streams.", "share.",
	// The tuning of transactions, and their two-phase commit.
	"add.partitions.to.txn.", "transaction.", "transactional.",
	// Monitoring and the JVM.
	"auto.include.jmx.", "confluent.balancer.", "confluent.license", "confluent.metrics.", "confluent.support.",
	"heap.opts", "jmx.", "kafka.metrics.", "log4j.", "metric.reporters", "metrics.", "telemetry.",
	// Settings that Kafka 4 ignores too.
	"advertised.host.name", "advertised.port", "host.name", "log.message.downconversion.", "log.message.format.", "port",
	// Settings that apply only on a SASL listener, or between Kafka's brokers.
	"sasl.enabled.mechanisms", "sasl.mechanism.", "ssl.endpoint.identification.",
}

// properties is a file in the format of Kafka's server.properties.
type properties struct {
	file    string
	values  map[string]string
	ignored []string // names for the warning
	// mapped holds the names that were read for a listener, and ignoredPrefixes adds to the
	// variable of that name.
	mapped          map[string]bool
	ignoredPrefixes []string
	// required holds the keys that a secure listener needs, each with the error for its absence.
	required map[string]error
	// passwords holds those of the stores, by the key of their file. They are not entries, which
	// --check-config prints.
	passwords map[string]*secret.Value
	// principalRules holds ssl.principal.mapping.rules by listener.
	principalRules map[string]entry
	// securePeers is a listener between Kafka's nodes that is not plaintext, if there is one.
	securePeers endpoint
	// withoutClientAuth holds the SASL_SSL listeners to which the file's ssl.client.auth does not apply.
	withoutClientAuth []securedListener
}

func newProperties(file string, assignments []textfile.Property) *properties {
	p := &properties{
		file: file, values: map[string]string{}, mapped: map[string]bool{}, required: map[string]error{},
		passwords: map[string]*secret.Value{}, principalRules: map[string]entry{},
	}
	for _, a := range assignments {
		p.values[a.Name] = strings.TrimSpace(a.Value) // container images append their overrides
	}
	return p
}

func (p *properties) source(name string) string { return fmt.Sprintf("%s: %.200s", p.file, name) }

func (p *properties) errorf(name, format string, args ...any) error {
	return fmt.Errorf("%s: %w", p.source(name), fmt.Errorf(format, args...))
}

// list returns the elements of a comma-separated value.
func (p *properties) list(name string) []string { return splitList(p.values[name]) }

// mapProperties converts c.properties to configuration keys. The file may also have the flags'
// names as keys, since Kafka has no equivalent of some.
func (c *Config) mapProperties(overridden func(key string) bool) (layer, error) {
	p, l := c.properties, layer{}
	names := slices.Sorted(maps.Keys(p.values))
	for _, name := range names {
		if value := p.values[name]; strings.HasPrefix(value, `"`) || strings.HasPrefix(value, "'") {
			return nil, p.errorf(name, "remove the quotes, which a properties file counts as part of the value")
		}
	}
	if err := p.mapListeners(l, func(flag string) bool { return overridden(flag) || slices.Contains(names, flag) }); err != nil {
		return nil, err
	}
	for _, name := range []string{"log.dir", "log.dirs"} { // the latter wins
		if dirs := p.list(name); len(dirs) > 0 {
			l["data"] = entry{dirs[0], p.source(name)}
		}
	}
	if rack := p.values["broker.rack"]; rack != "" {
		l["rack"] = entry{rack, p.source("broker.rack")}
	}
	keys := c.keys()
	for _, name := range names {
		t, setting := entry{p.values[name], p.source(name)}, settingsPrefix+name
		switch {
		case kafkaFlags[name] != "" || slices.Contains(topologyProperties, name) || p.mapped[name]:
		case c.flagOf(name) != nil && c.isKey(name):
			key := c.canonical(name)
			// advertise picks one of several addresses, and a TLS file replaces one of Kafka's stores.
			if other, mapped := l[key]; mapped && key != "advertise" && !strings.HasPrefix(c.flagOf(name).Name, "tls-") {
				return nil, fmt.Errorf("%s and %s set the same value; remove one", other.source, name)
			}
			l[key] = t
		case slices.Contains(keys, setting):
			if err := c.validate(setting, t); err != nil {
				return nil, err
			}
			l[setting] = t
		default:
			if err := c.checkIgnorable(name, t); err != nil {
				return nil, err
			}
			p.ignored = append(p.ignored, name)
		}
	}
	return l, nil
}

// checkIgnorable returns an error unless ignoring an unsupported property is safe. An unknown name
// is an error, since it may be a misspelled retention or security setting.
func (c *Config) checkIgnorable(name string, t entry) error {
	p := c.properties
	starts := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	switch {
	case slices.ContainsFunc(ignoredPrefixes, starts) || slices.ContainsFunc(p.ignoredPrefixes, starts),
		name == "security.inter.broker.protocol" && p.securePeers.name != "": // see checkSecurity
		return nil
	case starts("listener.name.") && strings.HasSuffix(name, ".plain.sasl.jaas.config"):
		return fmt.Errorf("%s: users are not read from JAAS; remove it, and create them with `oncemq user create`", t.source)
	case starts("listener.name."):
		return fmt.Errorf("%s: not supported for this listener, and not safe to ignore", t.source)
	case starts(listenerPrefix):
		return c.listenerKeyError(p.file, strings.TrimPrefix(name, listenerPrefix))
	}
	s, err := settings.Broker(name)
	if err != nil {
		return fmt.Errorf("%s: %w", c.properties.file, err)
	}
	if c.validate(settingsPrefix+name, t) != nil {
		return fmt.Errorf("%s: this value cannot be applied, and is not safe to ignore: %s", t.source, s.Help)
	}
	return nil
}

// finishProperties makes the checks that depend on all sources, and adds the file's warnings.
func (c *Config) finishProperties() error {
	p := c.properties
	for _, name := range []string{"log.dirs", "log.dir"} {
		if dirs := p.list(name); len(dirs) > 1 && c.Source("data") == p.source(name) {
			return p.errorf(name, "%d directories, but a node has one data directory", len(dirs))
		}
		if _, named := p.values[name]; named && !c.IsSet("data") {
			c.warnings = append(c.warnings, Warning{"using the default data directory, because the setting is empty", []any{"setting", p.source(name)}})
		}
	}
	if err := c.checkSecurity(); err != nil {
		return err
	}
	note, err := c.checkCluster()
	if err != nil || len(p.ignored) == 0 {
		return err
	}
	attrs := []any{"file", p.file, "settings", joinNames(p.ignored)}
	if note != "" {
		attrs = append(attrs, "note", note)
	}
	c.warnings = append(c.warnings, Warning{"ignoring Kafka settings that have no effect in OnceMQ", attrs})
	return nil
}
