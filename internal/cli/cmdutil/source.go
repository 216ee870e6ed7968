package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/clientconfig"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// Source holds the flags that select a second cluster. Nothing else affects that connection: not
// the flags of Client, the environment or the current profile. So neither cluster gets the other's
// credentials.
type Source struct {
	cmd          *cobra.Command
	from, config string
}

// SourceFlags adds --from and --from-config.
func SourceFlags(cmd *cobra.Command) *Source {
	s := &Source{cmd: cmd}
	cmd.Flags().StringVar(&s.from, "from", "", "the `SOURCE` cluster: a profile, or HOST:PORT[,...]")
	cmd.Flags().StringVar(&s.config, "from-config", "", "read the source's Kafka client properties, such as TLS and SASL, from `FILE`")
	_ = cmd.RegisterFlagCompletionFunc("from", CompleteProfiles)
	return s
}

// Load returns the source's brokers, and prints the warnings of its properties. Its errors are usage
// errors.
func (s *Source) Load() (Brokers, error) {
	isAddress := strings.ContainsAny(s.from, ":,") // which no profile's name has
	file, err := s.readProperties(isAddress)
	if err != nil {
		return Brokers{}, err
	}

	brokers := Brokers{Addresses: file.Brokers, Security: file.Security, dial: EnvOf(s.cmd).Dial}
	if isAddress {
		if brokers.Addresses, err = producerconfig.ParseBrokers(s.from, file.Security.Protocol()); err != nil {
			return brokers, fmt.Errorf("--from: %w", err)
		}
	}
	if len(brokers.Addresses) == 0 {
		return brokers, errors.New("the source's properties lack bootstrap.servers: add it, or use --from HOST:PORT with --from-config")
	}
	PrintWarnings(s.cmd, file.Warnings)
	return brokers, nil
}

func (s *Source) readProperties(isAddress bool) (file clientconfig.File, err error) {
	isProfile := s.from != "" && !isAddress
	switch {
	case isProfile && s.config != "":
		return file, errors.New("--from-config conflicts with a profile in --from")
	case isProfile:
		if file, err = ParseFlag("--from", s.from, ReadProfile); err != nil {
			err = fmt.Errorf("%w; an address needs a port, and a file needs --from-config", err)
		}
		return file, err
	case s.config != "":
		return ParseFlag("--from-config", s.config, ReadClientConfig)
	case !isAddress:
		return file, errors.New("either --from or --from-config is required")
	}
	return file, nil
}

// LoadBoth is Load and Client.Load. It rejects a destination that would inherit the source's
// profile, as under ONCEMQ_PROFILE.
func (s *Source) LoadBoth(c *Client) (source, destination Brokers, err error) {
	if source, err = s.Load(); err != nil {
		return source, destination, err
	}
	if destination, err = c.Load(); err != nil {
		return source, destination, err
	}
	if s.from != "" && destination.profile == s.from && !s.cmd.Flags().Changed("profile") {
		err = fmt.Errorf("profile %s is the source, but would also apply to the destination: name the destination with --profile or -F", s.from)
	}
	return source, destination, err
}

// ConnectToSource is Connect with errors that advise the flags of Source.
func ConnectToSource(ctx context.Context, brokers Brokers, n *Reporter) (*Connection, error) {
	c, err := Connect(ctx, brokers, n)
	refused, isRefused := errors.AsType[*RefusedError](err)
	switch {
	case err == nil, errors.Is(err, ErrInterrupted):
		return c, err
	case isRefused:
		refused.Hint = "the source's connection properties come only from --from-config FILE or --from PROFILE"
		return nil, fmt.Errorf("source: %w", err)
	}
	cause, _, _ := strings.Cut(err.Error(), "\n")
	return nil, errors.New("source: " + cause)
}
