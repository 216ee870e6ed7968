package command

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// Every part of a secret in these tests contains marker.
const marker = "zq7"

// secretLocations are URLs with and without a scheme, and with a secret in each place that has one.
var secretLocations = []string{
	"https://user:zq7a@host.invalid/keys",
	"https://zq7a@host.invalid",
	"https://host.invalid/keys?zq7a",
	`https://user:zq7a,zq7"/b@host.invalid`,
	"https:/user:zq7a@host.invalid",
	"user:zq7a@host.invalid:9092",
	"host.invalid/keys?key=zq7a",
	"host.invalid/keys?key=zq7a&next=https://other.invalid",
}

// certainURLs also have the forms that are secret only where a URL is expected.
var certainURLs = append([]string{"host.invalid/keys?zq7a", "zq7a@host.invalid/keys"}, secretLocations...)

// secretTails are the arguments into which a shell may split the rest of an unquoted password.
var secretTails = [][]string{{"zq7b"}, {"-zq7b"}, {"--zq7b"}, {"---zq7b"}, {"-hzq7b"}, {"zq7b", "--zq7c=zq7d"}, {"--", "-zq7b"}}

// secretTest runs command lines with a canceled context, so that they get no further than their
// input.
type secretTest struct{ *testing.T }

// run returns the output of a command, and fails if that has a part of a secret.
func (t secretTest) run(cmd *cobra.Command, more ...string) string {
	t.Helper()
	args := strings.Fields(cmd.CommandPath())[1:]
	switch cmd.CommandPath() {
	case "oncemq serve":
		args = append(args, "--check-config")
	case "oncemq dev":
		args = append(args, "--nodes=0")
	}
	args = append(args, more...)

	var out strings.Builder
	root := rootCommand(nil)
	root.SetIn(strings.NewReader(""))
	root.SetOut(&out)
	root.SetErr(&out)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	execute(ctx, root, args)

	for line := range strings.Lines(out.String()) {
		if strings.Contains(line, marker[1:]) {
			t.Errorf("%q printed %.300s", args, line)
		}
	}
	return out.String()
}

func TestNoCommandPrintsASecret(t *testing.T) {
	t.Chdir(t.TempDir())
	broker := ostest.Listen(t)
	t.Setenv(config.BootstrapEnv, broker.Addr().String())

	root := rootCommand(nil)
	serve, _, _ := root.Find([]string{"serve"})
	list, _, _ := root.Find([]string{"topic", "list"})
	for name, check := range map[string]func(secretTest){
		"split passwords": func(t secretTest) { t.checkSplitPasswords(root) },
		"location flags":  func(t secretTest) { t.checkLocationFlags(root) },
		"broker settings": func(t secretTest) { t.checkBrokerSettings(serve) },
		"JWKS":            func(t secretTest) { t.checkJWKS(serve) },
		"client files":    func(t secretTest) { t.checkClientProperties(list) },
	} {
		t.Run(name, func(t *testing.T) { check(secretTest{t}) })
	}
}

func (t secretTest) checkSplitPasswords(root *cobra.Command) {
	for _, cmd := range commandTree(root) {
		t.run(cmd, "--password=zq7a", "zq7b")
		t.run(cmd, "-Xsasl.password=zq7a", "-zq7b")
		t.run(cmd, "ssl.key.password=zq7a", "--zq7b")
		if !strings.Contains(cmd.Use, " ") { // it takes no arguments
			t.run(cmd, "ssl.key.password=zq7a")
			t.run(cmd, secretLocations[0])
		}

		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			placeholder, _ := pflag.UnquoteUsage(f)
			for _, tail := range secretTails {
				flag, last := "--"+f.Name, len(tail)-1
				switch {
				case strings.HasSuffix(placeholder, "=VALUE"):
					t.run(cmd, slices.Concat([]string{flag, "ssl.key.password=zq7a"}, tail)...)
					t.run(cmd, slices.Concat([]string{flag, "a.oauth-jwks=host.invalid/keys?key=zq7a"}, tail)...)
					t.run(cmd, slices.Concat([]string{flag + "=sasl.jaas.config=zq7a"}, tail)...)
				case strings.HasSuffix(flag, "password-file"):
					t.run(cmd, slices.Concat([]string{flag, "zq7a"}, tail)...)
				case placeholder == "URL":
					t.run(cmd, "name", flag, "https://user:1", "zq7b@host.invalid")
					t.run(cmd, slices.Concat([]string{flag, "https://user:zq7a"}, tail[:last], []string{tail[last] + "@host.invalid"})...)
					t.run(cmd, slices.Concat([]string{flag + "=host.invalid/keys?zq7a"}, tail)...)
				}
			}
		})
	}
}

func (t secretTest) checkLocationFlags(root *cobra.Command) {
	checked := map[string]bool{} // many commands share a flag
	for _, cmd := range commandTree(root) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			placeholder, _ := pflag.UnquoteUsage(f)
			isLocation := slices.Contains([]string{"URL", "FILE", "HOST:PORT[,...]"}, placeholder) || strings.HasPrefix(f.Usage, "address")
			if !isLocation || checked[f.Name+f.Usage] && placeholder != "URL" {
				return
			}
			checked[f.Name+f.Usage] = true

			var positional []string
			if strings.Contains(cmd.Use, " ") {
				positional = []string{"name"}
			}
			for _, location := range secretLocations {
				t.run(cmd, append(positional, "--"+f.Name, location)...)
				t.run(cmd, append(positional, "--"+f.Name+"="+location+"1", "--"+f.Name+"="+location)...)
				if cmd.Name() == "serve" && f.Name != config.FileFlag {
					t.runWithFile(cmd, "--config", "f.toml", fmt.Sprintf("%s = %q", f.Name, location))
					t.runWithVariable(cmd, config.EnvName(f.Name), location)
					t.run(cmd, "--listener", "a.listen=:0", "--listener", "a."+f.Name+"="+location)
				}
			}
		})
	}
}

func (t secretTest) checkBrokerSettings(serve *cobra.Command) {
	for _, s := range settings.Brokers() {
		switch {
		case s.Type.Sensitive():
			for _, tail := range secretTails {
				t.run(serve, append([]string{"--set", s.Name + "=zq7a"}, tail...)...)
			}
		case strings.HasSuffix(s.Name, ".url") || strings.HasSuffix(s.Name, ".location"):
			locations := secretLocations
			if strings.HasSuffix(s.Name, ".url") {
				locations = certainURLs
			}
			for _, location := range locations {
				t.run(serve, "--set", s.Name+"="+location)
				t.runWithVariable(serve, config.EnvName("broker."+s.Name), location)
				t.runWithFile(serve, "--config", "f.toml", fmt.Sprintf("broker.%s = %q", s.Name, location))
				t.runWithFile(serve, "--config", "f.properties", s.Name+"="+location)
			}
		}
	}
}

// checkJWKS gives a listener all that it needs to get as far as reading its keys.
func (t secretTest) checkJWKS(serve *cobra.Command) {
	for _, location := range certainURLs {
		t.run(serve, "--listener=a.oauth-jwks="+location, "--listener=a.oauth-jwks=other")
		out := t.run(serve, "--initial-acl-mode=off", "--sasl=OAUTHBEARER", "--oauth-issuer=i", "--oauth-audience=a", "--oauth-jwks=other", "--oauth-jwks="+location)
		if !strings.Contains(out, "JWKS") && !strings.Contains(out, "oauth-jwks = ") {
			t.Errorf("%s was not checked: %s", location, out)
		}
		t.runWithFile(serve, "--config", "f.properties", "listeners=SASL_PLAINTEXT://localhost:0\nsasl.enabled.mechanisms=OAUTHBEARER\n"+
			"sasl.oauthbearer.expected.issuer=i\nsasl.oauthbearer.expected.audience=a\nsasl.oauthbearer.jwks.endpoint.url="+location)
	}
}

func (t secretTest) checkClientProperties(cmd *cobra.Command) {
	const login = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.client.id=a\nsasl.oauthbearer.client.secret=zq7c\n" +
		"sasl.oauthbearer.token.endpoint.url=https://host.invalid\n"
	for _, name := range []string{
		"bootstrap.servers", "sasl.oauthbearer.token.endpoint.url", "ssl.ca.location", "ssl.truststore.location", "ssl.keystore.location", "https.ca.location",
	} {
		for _, location := range append([]string{"file:///token?key=zq7a"}, secretLocations...) {
			t.runWithFile(cmd, "--command-config", "client.properties", login+name+"="+location)
		}
	}
}

func (t secretTest) runWithFile(cmd *cobra.Command, flag, name, content string) {
	t.Helper()
	createFile(t.T, name, content)
	t.run(cmd, flag, name)
}

func (t secretTest) runWithVariable(cmd *cobra.Command, name, value string) {
	t.Helper()
	t.Setenv(name, value)
	t.run(cmd)
	_ = os.Unsetenv(name)
}

// A connection string is no URL, and may have its password in any place.
func TestNoOutboxCommandPrintsAPasswordParameter(t *testing.T) {
	const db = "host=127.0.0.1 port=0 password = 'zq7a zq7b' dbname=shop" // the port is invalid
	outbox, _, _ := rootCommand(nil).Find([]string{"outbox"})
	for _, cmd := range commandTree(outbox) {
		for _, args := range [][]string{
			{db}, {"--db", db}, {"--db", db, "--db", db + "2"}, {"--bd=" + db}, {"-db=" + db}, {"--table", db + ".."}, {"--keep", db},
			{"--db", "port=0", "password=zq7a", "zq7b"},
		} {
			secretTest{t}.run(cmd, args...)
		}
	}
}

func TestErrorsStillQuoteWhatIsNoSecret(t *testing.T) {
	for line, want := range map[string]string{
		"serve --schema-registry https://u:p@host.invalid --lisen :1":       "did you mean --listen?",
		"serve --schema-registry http://host.invalid:8081 --lisen :1":       "did you mean --listen?",
		"serve --set num.partitions=1 --lisen :1":                           "did you mean --listen?",
		"serve --set ssl.key.password=two --rack a":                         "--set: ssl.key.password: ",
		"serve --set ssl.key.password=two -words":                           "after the value of ssl.key.password",
		"produce -X sasl.password=two payments":                             "--property: ",
		"consume t --schema-registry http://host.invalid:8081 -o s@no":      "invalid time",
		"topic create -b host.invalid:9092 alice@example.com --partitons 1": "did you mean --partitions?",
		"version User:alice@example.com":                                    "User:alice@example.com",
	} {
		if code, output := runCaptured(t, strings.Fields(line)...); code != exitUsage || !strings.Contains(output, want) {
			t.Errorf("%s: exit code %d, output %q, want %q", line, code, output, want)
		}
	}
}
