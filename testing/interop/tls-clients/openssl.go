package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

// openSSL calls the JSON gateway with `openssl s_client`.
type openSSL struct {
	program string
	version [3]int
}

func newOpenSSL(program string) (openSSL, error) {
	c := openSSL{program: program}
	text, err := exec.Command(program, "version").Output()
	if err == nil {
		_, err = fmt.Sscanf(string(text), "OpenSSL %d.%d.%d", &c.version[0], &c.version[1], &c.version[2])
	}
	if err != nil {
		return c, fmt.Errorf("%s version: %w", program, err)
	}
	return c, nil
}

func (c openSSL) supports(s scenario) bool {
	since := func(version ...int) bool { return slices.Compare(c.version[:], version) >= 0 }
	switch {
	case s.group == mlKEM:
		return since(3, 5, 0)
	case s.version == "1.3" || s.serverKey == "Ed25519" || s.clientKey == "Ed25519":
		return since(1, 1, 1)
	case s.group == "x25519" || strings.Contains(s.suite, "CHACHA20"):
		return since(1, 1, 0)
	}
	return true
}

func (c openSSL) fetch(s scenario, address string) error {
	flags := []string{
		"s_client", "-connect", address, "-quiet", "-no_ign_eof", "-msg", "-msgfile", "messages",
		"-tls" + strings.ReplaceAll(s.version, ".", "_"), "-CAfile", s.serverKey + ".ca", "-verify", "2", "-verify_return_error",
	}
	if s.clientKey != "" {
		flags = append(flags, "-cert", s.clientKey+".crt", "-key", s.clientKey+".key")
	}
	if name, found := suites12[s.suite]; found {
		flags = append(flags, "-cipher", name)
	} else if s.suite != "" {
		flags = append(flags, "-ciphersuites", s.suite)
	}
	if s.group != "" {
		flags = append(flags, "-curves", groups[s.group])
	}
	if s.resume {
		if err := c.request(append(flags, "-sess_out", "session"), false); err != nil {
			return err
		}
		flags = append(flags, "-sess_in", "session")
	}
	if err := c.request(flags, s.keyUpdate); err != nil {
		return err
	}
	messages, err := os.ReadFile("messages")
	if err != nil {
		return err
	}
	received := func(name string) bool { return regexp.MustCompile("<<< .*, " + name + "\n").Match(messages) }
	if resumed, updated := !received("Certificate"), received("KeyUpdate"); resumed != s.resume || updated != s.keyUpdate {
		return fmt.Errorf("session resumed: %t; server's key updated: %t", resumed, updated)
	}
	return nil
}

// request runs s_client until the server closes the connection, and checks the response.
func (c openSSL) request(flags []string, keyUpdate bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var response, log bytes.Buffer
	command := exec.CommandContext(ctx, c.program, flags...)
	command.Stdout = &response
	stdin, inErr := command.StdinPipe()
	stderr, outErr := command.StderrPipe()
	if err := errors.Join(inErr, outErr, command.Start()); err != nil {
		return err
	}
	if keyUpdate {
		// s_client discards input that it reads together with a command, so the request must wait.
		io.WriteString(stdin, "K\n")
	} else {
		io.WriteString(stdin, jsonRange)
	}
	for lines := bufio.NewScanner(io.TeeReader(stderr, &log)); lines.Scan(); {
		if lines.Text() == "KEYUPDATE" {
			io.WriteString(stdin, jsonRange)
		}
	}
	if err := errors.Join(command.Wait(), checkJSON(response.Bytes())); err != nil {
		return fmt.Errorf("%w: %s", err, &log)
	}
	return nil
}
