package config

import (
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// flagSet returns one flag of each type that the serve command uses.
func flagSet() *pflag.FlagSet {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	listener := pflag.NewFlagSet("", pflag.ContinueOnError)
	listener.String("listen", "here:1", "")
	listener.StringSlice("sasl", nil, "")
	for _, flag := range []string{"advertise", "tls-cert", "tls-key", "tls-client-ca", "principal-mapping-rules"} {
		listener.String(flag, "", "")
	}
	for _, name := range []string{"oauth-jwks", "oauth-issuer", "oauth-audience", "oauth-subject-claim"} {
		listener.String(name, "", "")
	}
	AddListenerFlags(flags, listener)
	flags.String("peer-listen", "", "")
	flags.String("peer-tls", "", "")
	flags.StringSlice("founders", nil, "")
	flags.StringSlice("join", nil, "")
	flags.Int32("node-id", 0, "")
	flags.Bool("pprof", false, "")
	flags.StringArray(SetFlag, nil, "")
	flags.String(FileFlag, "", "")
	flags.Bool(CheckFlag, false, "")
	return flags
}

// load loads a configuration. command and environment are space-separated; file is the content of
// f.toml.
func load(t *testing.T, command, environment, file string) (*Config, *pflag.FlagSet, error) {
	t.Helper()
	flags := flagSet()
	if err := flags.Parse(strings.Fields(command)); err != nil {
		t.Fatal(err)
	}
	c, err := Load(flags, strings.Fields(environment), func(name string) ([]byte, error) {
		if name != "f.toml" {
			return nil, fs.ErrNotExist
		}
		return []byte(file), nil
	})
	return c, flags, err
}

func TestFlagsOverrideEnvironmentOverridesFile(t *testing.T) {
	const file = `
listen = "file:1"
peer-listen = "file:2"
founders = ["a:1", "b:1"]
pprof = true
[broker]
num.partitions = 2
"message.max.bytes" = 2000
min.insync.replicas = "2"
auto.create.topics.enable = false
`
	c, flags, err := load(t, "--listen flag:1 --set num.partitions=4", "HOME=/ ONCEMQ_CONFIG=f.toml ONCEMQ_LISTEN=variable:1 "+
		"ONCEMQ_PEER_LISTEN=variable:2 ONCEMQ_BROKER_NUM_PARTITIONS=3 ONCEMQ_BROKER_MESSAGE_MAX_BYTES=3000 ONCEMQ_FOUNDERS=", file)
	if err != nil {
		t.Fatal(err)
	}
	for flag, want := range map[string]string{"listen": "flag:1", "peer-listen": "variable:2", "founders": "[a:1,b:1]", "pprof": "true"} {
		if got := flags.Lookup(flag).Value.String(); got != want {
			t.Errorf("%s = %s, want %s", flag, got, want)
		}
	}
	for flag, want := range map[string]string{"listen": "--listen", "peer-listen": "ONCEMQ_PEER_LISTEN", "founders": "f.toml: founders", "http": "--http"} {
		if got := c.Source(flag); got != want {
			t.Errorf("Source(%s) = %s, want %s", flag, got, want)
		}
	}
	static, err := c.Settings()
	if v := settings.Defaults().With(static); err != nil || v.NumPartitions != 4 || v.MessageBytes != 3000 || v.MinInSync != 2 || v.AutoCreateTopics {
		t.Errorf("%v, %v", static, err)
	}
}

// Hours from a higher source override milliseconds from a lower one.
func TestSourceOutranksTimeUnit(t *testing.T) {
	for _, c := range []struct {
		command, environment string
		want                 time.Duration
	}{
		{"--config f.toml", "", time.Second},
		{"--config f.toml", "ONCEMQ_BROKER_LOG_RETENTION_HOURS=3", 3 * time.Hour},
		{"--config f.toml --set log.retention.minutes=2", "ONCEMQ_BROKER_LOG_RETENTION_MS=7", 2 * time.Minute},
		{"--set log.retention.hours=2 --set log.retention.ms=5", "ONCEMQ_BROKER_LOG_RETENTION_MS=7", 5 * time.Millisecond},
	} {
		cfg, _, err := load(t, c.command, c.environment, "[broker.log]\nretention.ms = 1000\nretention.hours = 9")
		if err != nil {
			t.Fatal(err)
		}
		resolved, err := cfg.Settings()
		if v := settings.Defaults().With(resolved); err != nil || v.Retention != c.want {
			t.Errorf("%s, %s: retention = %v, %v, want %v", c.command, c.environment, v.Retention, err, c.want)
		}
	}
}

func TestKeysSharingAFieldDifferOnlyInUnit(t *testing.T) {
	fields := map[string]string{}
	for _, s := range settings.Supported() {
		if s.Max == 0 {
			continue
		}
		value := fmt.Sprint(min(max(s.Min, 1)+1, s.Max))
		if s.Name == "compression.type" {
			value = "gzip"
		}
		given, err := settings.ParseMap([]string{s.Name + "=" + value})
		if err != nil {
			t.Fatal(err)
		}
		v := settings.Defaults().With(given)
		changed := ""
		for i := range reflect.TypeFor[settings.Values]().NumField() {
			if field := reflect.ValueOf(v).Field(i); field.CanInterface() && !field.Equal(reflect.ValueOf(settings.Defaults()).Field(i)) {
				changed = reflect.TypeOf(v).Field(i).Name
			}
		}
		if before, ok := fields[changed]; ok && before != trimTimeUnit(s.Name) {
			t.Errorf("%s and %s both set %s", s.Name, before, changed)
		}
		fields[changed] = trimTimeUnit(s.Name)
	}
}

func TestLoadRejectsInvalidConfig(t *testing.T) {
	for _, c := range []struct{ command, environment, file, want string }{
		{"", "ONCEMQ_LISTENN=x", "", "environment: unknown key ONCEMQ_LISTENN: did you mean ONCEMQ_LISTEN?"},
		{"", "ONCEMQ_SET=a=b", "", "environment: unknown key ONCEMQ_SET"},
		{"", "ONCEMQ_PPROF=perhaps", "", `ONCEMQ_PPROF: "perhaps" is not a valid bool`},
		{"", "ONCEMQ_BROKER_NUM_PARTITION=1", "", "did you mean ONCEMQ_BROKER_NUM_PARTITIONS?"},
		{"", "ONCEMQ_BROKER_NUM_PARTITIONS=x", "", `ONCEMQ_BROKER_NUM_PARTITIONS: invalid value "x" for num.partitions: must be an integer`},
		{"--set num.partitions=0", "", "", `--set: invalid value "0" for num.partitions: must be an integer`},
		{"--set num.partitions=1 --set num.partitions=1", "", "", "--set: num.partitions is set more than once"},
		{"--config else.toml", "", "", "--config: file does not exist"},
		{"", "ONCEMQ_CONFIG=else.toml", "", "ONCEMQ_CONFIG: file does not exist"},
		{"--config=", "", "", "--config: empty file name"},
		{"--config f.toml", "", "a = 1\nb =", "f.toml:2:"},
		{"--config f.toml", "", "peer_listen = ''", "f.toml: unknown key peer_listen: did you mean peer-listen?"},
		{"--config f.toml", "", "config = 'f.toml'", "f.toml: unknown key config"},
		{"--config f.toml", "", "set = ['num.partitions=1']", "f.toml: unknown key set"},
		{"--config f.toml", "", "num.partitions = 1", "f.toml: unknown key num.partitions: did you mean broker.num.partitions?"},
		{"--config f.toml", "", "[broker]\nnum.partition = 1", "f.toml: unknown key broker.num.partition: did you mean broker.num.partitions?"},
		{"--config f.toml", "", "[broker]\nnum.partitions = 0", `f.toml: broker.num.partitions: invalid value "0" for num.partitions: must be an integer`},
		{"--config f.toml", "", "[broker]\nnum.partitions = 1.5", `broker.num.partitions: invalid value "1.5"`},
		{"--config f.toml", "", "[broker]\nnum.partitions = [1]", "broker.num.partitions: must be a number, a boolean or a string"},
		{"--config f.toml", "", "[broker]\nnum.partitions = 1\n'num.partitions' = 1", "f.toml: broker.num.partitions is set more than once"},
		{"--config f.toml", "", "listen = 9092", "f.toml: listen: must be a string, got 9092"},
		{"--config f.toml", "", "pprof = 'true'", "f.toml: pprof: must be true or false, got \"true\""},
		{"--config f.toml", "", "founders = 'a:1'", "f.toml: founders: must be an array of strings, got \"a:1\""},
		{"--config f.toml", "", "founders = ['a:1', 2]", "f.toml: founders: must be an array of strings"},
		{"--config f.toml", "", "broker = 1", "f.toml: unknown key broker"},
	} {
		if _, _, err := load(t, c.command, c.environment, c.file); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s, %s, %q: error = %v, want one containing %q", c.command, c.environment, c.file, err, c.want)
		}
	}
}

func TestClientVariablesAreIgnored(t *testing.T) {
	for _, name := range []string{BootstrapEnv, ProfileEnv, ConsumeSchemaRegistryEnv} {
		if _, _, err := load(t, "", name+"=x", ""); err != nil {
			t.Error(err)
		}
	}
}

// The variables that Kubernetes injects for services named oncemq and oncemq-broker are ignored,
// and no configuration variable collides with them.
func TestKubernetesServiceVariablesAreIgnored(t *testing.T) {
	for _, service := range []string{"ONCEMQ", "ONCEMQ_BROKER"} {
		for _, end := range []string{
			"SERVICE_HOST=10.0.0.1", "SERVICE_PORT=9092", "SERVICE_PORT_KAFKA=9092", "PORT=tcp://10.0.0.1:9092",
			"PORT_9092_TCP=tcp://10.0.0.1:9092", "PORT_9092_TCP_PROTO=tcp", "PORT_9092_TCP_PORT=9092", "PORT_9092_TCP_ADDR=10.0.0.1",
		} {
			if _, _, err := load(t, "", service+"_"+end, ""); err != nil {
				t.Error(err)
			}
		}
	}
	seen := map[string]bool{}
	for _, key := range (&Config{flags: flagSet()}).keys() {
		if v := EnvName(key); seen[v] || serviceLink.MatchString(v) || slices.Contains(clientVariables, v) {
			t.Errorf("%s: variable %s collides with another use", key, v)
		}
		seen[EnvName(key)] = true
	}
}

func TestPrintedConfigLoadsBackUnchanged(t *testing.T) {
	first, _, err := load(t, "--config f.toml --set log.retention.hours=2", "ONCEMQ_LISTEN=\"quoted\"\\:1", "founders=['a:1','b:1']\nbroker.log.retention.ms=9")
	if err != nil {
		t.Fatal(err)
	}
	shown := first.String()
	for _, want := range []string{"# ONCEMQ_LISTEN\n", "founders = ['a:1', 'b:1']", "# f.toml: founders\n", "pprof = false", "# default\n", "log.retention.hours = 2 ", "# --set\n"} {
		if !strings.Contains(shown, want) {
			t.Errorf("output lacks %q:\n%s", want, shown)
		}
	}
	second, _, err := load(t, "--config f.toml", "", shown)
	if err != nil {
		t.Fatalf("load the printed config: %v\n%s", err, shown)
	}
	values := func(shown string) (all []string) {
		for line := range strings.Lines(shown) {
			value, _, _ := strings.Cut(line, " # ")
			all = append(all, strings.TrimSpace(value))
		}
		return all
	}
	if again := second.String(); !reflect.DeepEqual(values(again), values(shown)) {
		t.Errorf("reloaded config:\n%s\nwant:\n%s", again, shown)
	}
}

func TestJoinFromFileAndEnvironment(t *testing.T) {
	for file, environment := range map[string]string{"join = ['a:1', 'b:1']\nnode-id = 4": "", "": "ONCEMQ_JOIN=a:1,b:1 ONCEMQ_NODE_ID=4"} {
		if got, _, err := loadFile(t, "f.toml", file, "", environment); err != nil || got != "join=[a:1 b:1] node-id=4" {
			t.Errorf("file %q, environment %q: %s, %v", file, environment, got, err)
		}
	}
}
