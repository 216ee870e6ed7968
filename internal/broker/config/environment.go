package config

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// envPrefix starts the name of every OnceMQ environment variable.
const envPrefix = "ONCEMQ_"

// These variables set the defaults of flags of the client commands. A broker ignores them.
const (
	BootstrapEnv = envPrefix + "BOOTSTRAP"
	ProfileEnv   = envPrefix + "PROFILE"
	// ConsumeSchemaRegistryEnv differs from the broker's variable, so that configuring a broker
	// does not change what `oncemq consume` prints in the same environment.
	ConsumeSchemaRegistryEnv = envPrefix + "CONSUME_SCHEMA_REGISTRY"
)

var clientVariables = []string{BootstrapEnv, ProfileEnv, ConsumeSchemaRegistryEnv}

var envSeparators = strings.NewReplacer(".", "_", "-", "_")

// EnvName returns the environment variable for a key.
func EnvName(key string) string { return envPrefix + envSeparators.Replace(strings.ToUpper(key)) }

// serviceLink matches the variables that Kubernetes injects into every container of a namespace for
// each service whose name starts with oncemq or kafka. They are ignored, and no key's variable
// matches.
var serviceLink = regexp.MustCompile(`^(ONCEMQ|KAFKA)_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?)?)$`)

// launcherVariable matches the variables of Kafka's start scripts and JVM. They configure no
// broker, and are often set in the shell of someone who uses Kafka's tools.
var launcherVariable = regexp.MustCompile(`^KAFKA_((\w+_)?OPTS|HOME|VERSION|DEBUG|(JMX|LOG4J|TOOLS)_\w+)$`)

// environment returns the values set by environment variables.
func (c *Config) environment(all []string) (layer, error) {
	byVariable := map[string]string{EnvName(FileFlag): FileFlag}
	known := []string{EnvName(FileFlag)}
	for _, key := range append(c.keys(), defaultKeys...) {
		byVariable[EnvName(key)] = key
		known = append(known, EnvName(key))
	}
	for _, s := range settings.Brokers() {
		if key := settingsPrefix + s.Name; c.isKey(key) {
			byVariable[EnvName(key)] = key
		}
	}
	l := layer{}
	for _, v := range all {
		name, value, _ := strings.Cut(v, "=")
		if !strings.HasPrefix(name, envPrefix) || slices.Contains(clientVariables, name) || serviceLink.MatchString(name) {
			continue
		}
		key, ok := byVariable[name]
		if !ok {
			key, ok = c.listenerVariable(name)
		}
		if !ok && strings.HasPrefix(name, EnvName(listenerPrefix)) {
			return nil, fmt.Errorf("environment: unknown key %.100s: must be %sNAME_KEY, where KEY is one of %s, in upper case",
				name, EnvName(listenerPrefix), strings.ReplaceAll(strings.Join(c.listenerFlags(), ", "), "-", "_"))
		}
		if !ok {
			return nil, unknownKeyError("environment", name, known)
		}
		if value == "" {
			c.emptyVariables[key] = name
			continue // compose files often pass an unset variable as empty
		}
		if other, ok := l[key]; ok && other.source != name {
			return nil, fmt.Errorf("%s and %s set the same value; remove one", other.source, name)
		}
		l[key] = entry{value, name}
		if err := c.validate(key, l[key]); err != nil {
			return nil, err
		}
	}
	return l, nil
}

// protectingFlags are the flags without which a broker starts, but is less protected.
var protectingFlags = []string{
	"audit-log", "cluster-secret-file", "http-auth", "http-tls-cert", "metrics-token-file", "no-console", "oauth-ca",
	"oauth-groups-claim", "sasl", "tls-cert", "tls-client-ca",
}

// checkEmptyVariables rejects an empty variable for one of protectingFlags, unless another source
// sets the key. Its value has probably been lost on the way.
func (c *Config) checkEmptyVariables() error {
	for _, key := range slices.Sorted(maps.Keys(c.emptyVariables)) {
		if f := c.flagOf(key); f != nil && slices.Contains(protectingFlags, f.Name) && !c.IsSet(key) {
			return fmt.Errorf("%s: empty value; set it, or remove the variable to run without %s", c.emptyVariables[key], f.Name)
		}
	}
	return nil
}

// kafkaVariableWarnings reports the variables that configure Kafka's container images: KAFKA_, or
// Bitnami's KAFKA_CFG_, and a setting. They are not applied, because applications in the same
// environment use such names too. Any value may be a secret, so none is reported.
func (c *Config) kafkaVariableWarnings(all []string) (warnings []Warning) {
	keys := c.keys()
	var others []string
	for _, v := range slices.Sorted(slices.Values(all)) {
		variable, value, _ := strings.Cut(v, "=")
		name, ok := strings.CutPrefix(variable, "KAFKA_")
		if !ok || value == "" || serviceLink.MatchString(variable) || launcherVariable.MatchString(variable) {
			continue
		}
		name = strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(name, "CFG_"), "_", "."))
		key := cmp.Or(kafkaFlags[name], settingsPrefix+name)
		if slices.Contains(quorumProperties, name) {
			key = "founders"
		}
		if !slices.Contains(keys, key) {
			others = append(others, variable)
			continue
		}
		warnings = append(warnings, Warning{"ignoring a Kafka environment variable; set its equivalent instead",
			[]any{"variable", variable, "equivalent", EnvName(key)}})
	}
	if len(others) > 0 {
		warnings = append(warnings, Warning{"ignoring Kafka environment variables that have no equivalent",
			[]any{"variables", joinNames(others)}})
	}
	return warnings
}

// joinNames formats names for a warning, within a limit that real configurations do not reach.
func joinNames(names []string) string { return fmt.Sprintf("%.8000s", strings.Join(names, ",")) }
