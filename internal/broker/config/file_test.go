package config

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// loadFile loads a file of any name, and returns "KEY=VALUE" for all that is set, and the warnings.
// command and environment are space-separated.
func loadFile(t *testing.T, name, content, command, environment string) (values string, warnings []string, err error) {
	t.Helper()
	flags := flagSet()
	for _, flag := range []string{"data", "rack", "peer-advertise", "cluster-secret-file"} {
		flags.String(flag, "", "")
	}
	if err := flags.Parse(append(strings.Fields(command), "--config", name)); err != nil {
		t.Fatal(err)
	}
	c, err := Load(flags, strings.Fields(environment), func(string) ([]byte, error) { return []byte(content), nil })
	if err != nil {
		return "", nil, err
	}
	var set []string
	for _, v := range c.Values() {
		if v.Source != "default" {
			set = append(set, fmt.Sprintf("%s=%v", strings.TrimPrefix(v.Key, settingsPrefix), v.Value))
		}
	}
	for _, w := range c.Warnings() {
		warnings = append(warnings, fmt.Sprint(w.Attrs))
	}
	return strings.Join(set, " "), warnings, nil
}

func inUTF16(text string, order binary.AppendByteOrder) string {
	var data []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		data = order.AppendUint16(data, unit)
	}
	return string(data)
}

func TestFileIsReadAsEditorsSaveIt(t *testing.T) {
	const want = "data=/données listen=a:1 log.retention.ms=604800000 log.segment.bytes=1073741824 message.max.bytes=4000000"
	const toml = "listen = 'a:1'\ndata = '/données'\n\n[broker]\nlog.retention.ms = '7d'\nlog.segment.bytes = '1GiB'\nmessage.max.bytes = '4MB'\n"
	const kafka = "listeners = PLAINTEXT://a:1 \nlog.dirs: /données\n\nlog.retention.ms=7d\nlog.segment.bytes=1GiB\nmessage.max.bytes=4MB\n"
	for name, text := range map[string]string{
		"f.toml": toml, "/dev/stdin": toml, "server.properties": kafka, "SERVER.PROPERTIES": kafka,
	} {
		crlf := strings.ReplaceAll(text, "\n", "\r\n")
		for form, content := range map[string]string{
			"plain": text, "BOM": "\uFEFF" + text, "CRLF": crlf, "joined": strings.ReplaceAll(text, "\n", "\n\uFEFF"),
			"no final newline": strings.TrimSpace(text),
			"UTF-16LE":         inUTF16("\uFEFF"+crlf, binary.LittleEndian), "UTF-16BE": inUTF16("\uFEFF"+text, binary.BigEndian),
		} {
			if got, warnings, err := loadFile(t, name, content, "", ""); got != want || warnings != nil {
				t.Errorf("%s, %s: %s, %v, %v, want %s", name, form, got, warnings, err, want)
			}
		}
		for content, want := range map[string]string{inUTF16(text, binary.LittleEndian): "line 1", strings.ReplaceAll(text, "é", "\xe9"): "line 2"} {
			if _, _, err := loadFile(t, name, content, "", ""); err == nil || !strings.HasPrefix(err.Error(), name+": "+want+": invalid UTF-8") {
				t.Errorf("%s with %q: error = %v, want one about the encoding of %s", name, content, err, want)
			}
		}
	}
}

func TestTOMLErrorsSayWhereKeysBelong(t *testing.T) {
	for content, want := range map[string]string{
		"[broker]\nlog.retention.hours = 1\nlisten = 'a:1'": "f.toml: listen belongs above [broker]",
		"[broker]\nfounders = ['a:1']":                      "f.toml: founders belongs above [broker]",
		"[broker.log]\ndata = 'd'":                          "f.toml: data belongs above [broker]",
		"[server]\npprof = true":                            "f.toml: pprof belongs above [server]",
		"log.retention.hours = 1\n[broker]":                 "A broker setting belongs below [broker]",
		"num.io.threads = 8\n[broker]":                      "A broker setting belongs below [broker]",
		"[broker]\nlog.dirs = 'd'":                          "unknown key broker.log.dirs: use data, above [broker]",
		"[broker]\nbroker.rack = 'r'":                       "rack belongs above [broker]",
		"[listeners.public]\nlisten = 'a:1'":                "did you mean [listener.public]?",
		"listeners = 'a:1'":                                 "unknown key listeners: use listen",
		"[broker]\nlog.retention.ms = 7d":                   "needs straight quotes",
		"[broker]\na.b = 1\na.b.c = 1":                      "quote a name that extends another",
		"[broker]\na.b.c = 1\na.b = 1":                      "quote a name that extends another",
		"listen = “a:1”":                                    "needs straight quotes",
		"listen\u00a0= 'a:1'":                               "non-breaking space",
		"listeners=PLAINTEXT://:9092":                       "give it the extension .properties",
		"[broker]\nssl.key.password = 'secret'":             "f.toml: broker.ssl.key.password: TLS is configured per listener",
	} {
		if _, _, err := loadFile(t, "f.toml", content, "", ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: error = %v, want one containing %q", content, err, want)
		}
	}
}

// A setting without an effect has the same valid values in every source.
func TestSettingWithoutEffectIsAcceptedEverywhere(t *testing.T) {
	if _, _, err := loadFile(t, "f.toml", "broker.delete.topic.enable = true", "--set num.io.threads=8", "ONCEMQ_BROKER_LOG_CLEANUP_POLICY=delete"); err != nil {
		t.Error(err)
	}
	if _, _, err := loadFile(t, "f.toml", "broker.delete.topic.enable = false", "", ""); err == nil || !strings.Contains(err.Error(), "always enabled") {
		t.Errorf("error = %v, want the reason", err)
	}
}

func TestKafkaVariablesAreReportedAndNotApplied(t *testing.T) {
	for environment, want := range map[string][]string{
		"KAFKA_LOG_RETENTION_HOURS=-1":           {"[variable KAFKA_LOG_RETENTION_HOURS equivalent ONCEMQ_BROKER_LOG_RETENTION_HOURS]"},
		"KAFKA_CFG_NUM_PARTITIONS=3":             {"[variable KAFKA_CFG_NUM_PARTITIONS equivalent ONCEMQ_BROKER_NUM_PARTITIONS]"},
		"KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@k": {"[variable KAFKA_CFG_CONTROLLER_QUORUM_VOTERS equivalent ONCEMQ_FOUNDERS]"},
		"KAFKA_LOG_DIRS=/d KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:1": {
			"[variable KAFKA_ADVERTISED_LISTENERS equivalent ONCEMQ_ADVERTISE]", "[variable KAFKA_LOG_DIRS equivalent ONCEMQ_DATA]",
		},
		"KAFKA_SSL_KEY_PASSWORD=secret KAFKA_NODE_ID=1 KAFKA_CLIENT_PASSWORDS=secret": {
			"[variables KAFKA_CLIENT_PASSWORDS,KAFKA_NODE_ID,KAFKA_SSL_KEY_PASSWORD]",
		},
		"KAFKA_HEAP_OPTS=-Xmx1G KAFKA_OPTS=x KAFKA_JVM_PERFORMANCE_OPTS=x KAFKA_HOME=/k KAFKA_JMX_PORT=1 KAFKA_LOG4J_LOGGERS=x": nil,
		"KAFKA_SERVICE_HOST=h KAFKA_SERVICE_PORT=1 KAFKA_SERVICE_PORT_TCP_CLIENT=1 KAFKA_PORT=tcp://h:1 KAFKA_PORT_9092_TCP=x":  nil,
		"KAFKA_PORT_9092_TCP_ADDR=h KAFKA_HEADLESS_SERVICE_HOST=h KAFKA_NUM_PARTITIONS= MY_KAFKA_URL=x KAFKA=x":                 nil,
	} {
		if values, warnings, err := loadFile(t, "f.toml", "", "", environment); err != nil || values != "" || !slices.Equal(warnings, want) {
			t.Errorf("%s: values %q, warnings %q, error %v, want only the warnings %q", environment, values, warnings, err, want)
		}
	}
}

func TestNoSourcePrintsASecret(t *testing.T) {
	const url = "https://user:hunter2@issuer.example/keys?key=hunter2"
	check := func(name, content, command, environment string) {
		t.Helper()
		values, warnings, err := loadFile(t, name, content, command, environment)
		if printed := fmt.Sprint(values, warnings, err); strings.Contains(printed, "hunter2") {
			t.Errorf("%s%s%s: printed %s", content, command, environment, printed)
		}
	}
	for _, s := range settings.Brokers() {
		value := "hunter2"
		if strings.HasSuffix(s.Name, ".url") {
			value = url
		} else if !strings.HasSuffix(s.Name, "password") && !s.Type.Sensitive() {
			continue
		}
		check("f.toml", "", "--set "+s.Name+"="+value, "")
		check("f.toml", "", "--set "+s.Name+":hunter2", "")
		check("f.toml", "", "", EnvName(settingsPrefix+s.Name)+"="+value)
		check("f.toml", fmt.Sprintf("broker.%s = %q", s.Name, value), "", "")
		check("f.toml", fmt.Sprintf("broker.%s = [%q]", s.Name, value), "", "")
		check("f.properties", s.Name+"="+value+" # comment", "", "")
	}
	check("f.toml", "", "--oauth-jwks "+url, "")
	check("f.toml", "", "--set sasl.oauthbearer.jwks.endpoint.url=https://user:hunter2/+@issuer.example", "")
	check("f.toml", "", "--set ssl.key.password:hunter2==", "")
	check("f.toml", "", "--listener a.oauth-jwks:https://issuer.example/keys?hunter2", "")
	check("f.toml", "", "--listener a.oauth-jwks="+url+" --listener a.oauth-jwks="+url+"3", "")
}

func TestEverySourceSetsTransactions(t *testing.T) {
	for _, c := range []struct{ name, content, command, environment string }{
		{"f.toml", "[broker]\ntransactions.enable = true", "", ""},
		{"s.properties", "transactions.enable=true", "", ""},
		{"f.toml", "", "--set transactions.enable=true", ""},
		{"f.toml", "", "", "ONCEMQ_BROKER_TRANSACTIONS_ENABLE=true"},
	} {
		if values, _, err := loadFile(t, c.name, c.content, c.command, c.environment); err != nil || !strings.Contains(values, "transactions.enable=true") {
			t.Errorf("%+v: values = %q, error = %v, want the setting", c, values, err)
		}
	}
}
