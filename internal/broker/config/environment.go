package config

import (
	"regexp"
	"strings"
)

// prefix is what the names of our environment variables begin with.
const envPrefix = "ONCEMQ_"

// Bootstrap is the variable that takes the place of --bootstrap in the commands that are clients. A broker may have it, too.
const BootstrapEnv = envPrefix + "BOOTSTRAP"

// Variable is the environment variable of a key.
func EnvName(key string) string {
	return envPrefix + strings.NewReplacer(".", "_", "-", "_").Replace(strings.ToUpper(key))
}

// serviceLink is a variable that Kubernetes makes up for each service whose name begins with oncemq, in every container of the
// namespace. It says nothing to the broker. No key has a variable like it.
var serviceLink = regexp.MustCompile(`^ONCEMQ_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?)?)$`)

// environment is what the environment says.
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
			continue // as it is left of a variable that is not set, in many a compose file
		}
		l[key] = entry{value, name}
		if err := c.validate(key, l[key]); err != nil {
			return nil, err
		}
	}
	return l, nil
}
