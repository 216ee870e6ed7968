package cmdutil

import (
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/kafka/keystore"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/security/certfile"
)

// SchemaRegistryFlag is the flag of the registry's URL, which may have a password.
const SchemaRegistryFlag = "schema-registry"

// ToDecode is the purpose of a schema registry for a reader.
const ToDecode = "to decode Avro, Protobuf and JSON Schema records"

// SchemaRegistry holds the flags that name a schema registry.
type SchemaRegistry struct {
	URL, PasswordFile, CAFile string
}

// AddFlags adds --schema-registry, --schema-registry-password-file and --schema-registry-ca. purpose
// ends the help of the first.
func (r *SchemaRegistry) AddFlags(flags *pflag.FlagSet, purpose string) {
	flags.StringVar(&r.URL, SchemaRegistryFlag, "", "`URL` of a schema registry, http[s]://[USER[:PASSWORD]@]HOST[:PORT], "+purpose)
	flags.StringVar(&r.PasswordFile, "schema-registry-password-file", "", "`FILE` with the password of the user in --schema-registry, which keeps it out of the process list")
	flags.StringVar(&r.CAFile, "schema-registry-ca", "", "`FILE` with the CAs that verify --schema-registry, in PEM (default: the system's)")
}

// Open reads the files and returns a decoder, or nil without a URL. It does not contact the
// registry. In an error, source names where a flag's value was set.
func (r SchemaRegistry) Open(memory memlimit.Plan, guard *panics.Guard, source func(flag string) string) (d *schemaregistry.Decoder, err error) {
	cfg := schemaregistry.Config{URL: r.URL, Memory: memory, Panics: guard}
	switch {
	case r == SchemaRegistry{}:
		return nil, nil
	case r.URL == "":
		return nil, errors.New("--schema-registry-password-file and --schema-registry-ca have no effect without --schema-registry")
	}
	if r.PasswordFile != "" {
		if cfg.Password, err = ReadPasswordFile(r.PasswordFile); err != nil {
			return nil, fmt.Errorf("%s: %w", source("schema-registry-password-file"), err)
		}
	}
	if r.CAFile != "" {
		if cfg.RootCAs, err = readRoots(r.CAFile); err != nil {
			return nil, fmt.Errorf("%s: %w", source("schema-registry-ca"), err)
		}
	}
	if d, err = schemaregistry.New(cfg); err != nil {
		return nil, fmt.Errorf("%s: %w", source(SchemaRegistryFlag), err)
	}
	return d, nil
}

// readRoots reads the CAs that may verify a server.
func readRoots(path string) (*x509.CertPool, error) {
	data, err := ReadPath(path, certfile.FileBytesMax)
	if err != nil {
		return nil, err
	}
	file, err := keystore.Decode(data, secret.Value{})
	if err != nil {
		return nil, err
	}
	cas, _, err := file.CAs(keystore.Servers)
	return keystore.Pool(cas), err
}
