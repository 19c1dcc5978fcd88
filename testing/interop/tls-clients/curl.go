package main

import (
	"bytes"
	"fmt"
	"os/exec"
)

// curl makes a gRPC call with the curl program.
type curl struct{}

func (curl) supports(s scenario) bool {
	return !s.resume && !s.keyUpdate && s.group != mlKEM
}

func (curl) fetch(s scenario, address string) error {
	flags := []string{
		"--disable", "--silent", "--show-error", "--noproxy", "*", "--max-time", fmt.Sprint(patience.Seconds()),
		"--http2", "--header", "content-type: application/grpc", "--data-binary", "@-",
		"--tlsv" + s.version, "--tls-max", s.version,
		"--cacert", s.serverKey + ".ca", "--cert", s.clientKey + ".crt", "--key", s.clientKey + ".key",
	}
	if name, found := suites12[s.suite]; found {
		flags = append(flags, "--ciphers", name)
	} else if s.suite != "" {
		flags = append(flags, "--tls13-ciphers", s.suite)
	}
	if s.group != "" {
		flags = append(flags, "--curves", groups[s.group])
	}
	var log bytes.Buffer
	command := exec.Command("curl", append(flags, "https://"+address+rangePath)...)
	command.Stdin, command.Stderr = bytes.NewReader(grpcRange), &log
	body, err := command.Output()
	if err != nil {
		return fmt.Errorf("%w: %s", err, &log)
	}
	return checkGRPC(body)
}
