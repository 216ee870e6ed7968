package config

import (
	"regexp"
	"strings"
)

// envPrefix starts the name of every OnceMQ environment variable.
const envPrefix = "ONCEMQ_"

// BootstrapEnv sets the default of --bootstrap in the client commands. A broker ignores it.
const BootstrapEnv = envPrefix + "BOOTSTRAP"

// EnvName returns the environment variable for a key.
func EnvName(key string) string {
	return envPrefix + strings.NewReplacer(".", "_", "-", "_").Replace(strings.ToUpper(key))
}

// serviceLink matches the variables that Kubernetes injects into every container of a namespace for
// each service whose name starts with oncemq. They are ignored, and no key's variable matches.
var serviceLink = regexp.MustCompile(`^ONCEMQ_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?)?)$`)

// environment returns the values set by environment variables.
func (c *Config) environment(all []string) (layer, error) {
	byVariable := map[string]string{EnvName(FileFlag): FileFlag}
	known := []string{EnvName(FileFlag)}
	for _, key := range c.keys() {
		byVariable[EnvName(key)] = key
		known = append(known, EnvName(key))
	}
	l := layer{}
	for _, v := range all {
		name, value, _ := strings.Cut(v, "=")
		if !strings.HasPrefix(name, envPrefix) || name == BootstrapEnv || serviceLink.MatchString(name) {
			continue
		}
		key, ok := byVariable[name]
		if !ok {
			return nil, unknownKeyError("environment", name, known)
		}
		if value == "" {
			continue // compose files often pass an unset variable as empty
		}
		l[key] = entry{value, name}
		if err := c.validate(key, l[key]); err != nil {
			return nil, err
		}
	}
	return l, nil
}
