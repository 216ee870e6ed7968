package config

import (
	"slices"
	"strings"
)

// DefaultListenEnv is set by the container image.
const DefaultListenEnv = envPrefix + "DEFAULT_LISTEN"

// defaultKeys have environment variables with which an image replaces the default of a key, without
// overriding its user's file.
var defaultKeys = []string{"default-listen", "default-http"}

// applyDefaults sets the keys that have a value in defaultKeys and in no source. An empty variable
// selects the built-in default, which is on loopback.
func (c *Config) applyDefaults() {
	for _, defaultKey := range defaultKeys {
		switch key := strings.TrimPrefix(defaultKey, "default-"); {
		case !c.IsSet(defaultKey), c.IsSet(key), c.emptyVariables[key] != "":
		case key == "listen" && !c.wantsDefaultListener():
		default:
			c.entries[key] = c.entries[defaultKey]
		}
	}
}

// wantsDefaultListener reports whether the default listener opens although no source gives its
// address. Beside named listeners it needs a login of its own, or else it must be advertised and
// must not be a way around their security.
func (c *Config) wantsDefaultListener() bool {
	secured := func(name string) bool {
		return c.IsSet(ListenerKey(name, "tls-cert")) || c.IsSet(ListenerKey(name, "sasl"))
	}
	named := c.Listeners()
	hasLogin := c.IsSet("sasl") || c.IsSet("tls-client-ca")
	return len(named) == 0 || hasLogin || c.IsSet("advertise") && !slices.ContainsFunc(named, secured)
}
