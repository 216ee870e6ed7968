package command

import (
	"regexp"
	"strings"
	"testing"
)

// setImageEnvironment sets the variables of the container image, and then others.
func setImageEnvironment(t *testing.T, others string) {
	variables := regexp.MustCompile(`(?m)^ENV (.*)`).FindStringSubmatch(readPackagingFile(t, "Containerfile"))[1]
	for variable := range strings.FieldsSeq(variables + " " + others) {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, strings.TrimPrefix(value, "/"))
	}
	t.Chdir(t.TempDir())
}

func TestImageAddressesAreOnlyDefaults(t *testing.T) {
	const named = "[listener.a]\nlisten = ':9094'\n"
	const secured = named + "sasl = ['SCRAM-SHA-512']"
	for _, c := range []struct{ name, variables, file, extension, want, wantErr string }{
		{name: "no file", want: "data 0.0.0.0:9644 0.0.0.0:9092"},
		{name: "file", file: "data = 'd'\nhttp = 'localhost:1'\nlisten = 'localhost:2'", want: "data localhost:1 localhost:2"},
		{name: "Kafka's file", file: "listeners=PLAINTEXT://:19092\nlog.dirs=d", extension: ".properties", want: "data 0.0.0.0:9644 :19092"},
		{name: "own login", variables: "ONCEMQ_SASL=SCRAM-SHA-512", file: secured, want: "data 0.0.0.0:9644 0.0.0.0:9092 :9094"},
		{name: "empty variables", variables: "ONCEMQ_LISTEN= ONCEMQ_HTTP=", want: "data 127.0.0.1:9644 127.0.0.1:9092"},
		{name: "secured listener", file: secured, want: "data 0.0.0.0:9644 :9094"},
		{name: "named listener", file: named, want: "data 0.0.0.0:9644 :9094"},
		{name: "advertised beside a named listener", variables: "ONCEMQ_ADVERTISE=a:9092", file: named, want: "data 0.0.0.0:9644 0.0.0.0:9092 :9094"},
		{name: "advertised beside a secured listener", variables: "ONCEMQ_ADVERTISE=a:9092", file: secured, wantErr: "applies only to --listen"},
	} {
		t.Run(c.name, func(t *testing.T) {
			setImageEnvironment(t, "ONCEMQ_ALLOW_ANONYMOUS=true ONCEMQ_BROKER_SUPER_USERS=User:a "+c.variables)
			createFile(t, "config"+c.extension, c.file)
			out, _, err := checkConfig(t, "--config", "config"+c.extension)
			var got []string
			for _, match := range regexp.MustCompile(`(?m)^(?:data|http|listen) = '(.*?)'`).FindAllStringSubmatch(out, -1) {
				got = append(got, match[1])
			}
			if strings.Join(got, " ") != c.want || err != nil && !strings.Contains(err.Error(), c.wantErr) {
				t.Errorf("data, http and listeners = %q, %v; want %q", got, err, c.want+c.wantErr)
			}
		})
	}
}

func TestImageIsClosedByDefault(t *testing.T) {
	setImageEnvironment(t, "")
	_, _, err := checkConfig(t)
	if err == nil || !strings.Contains(err.Error(), "anyone who reaches 0.0.0.0:9092") || !strings.Contains(err.Error(), "ONCEMQ_ALLOW_ANONYMOUS=true") {
		t.Errorf("error = %v, want one that names the port and the variable", err)
	}
}
