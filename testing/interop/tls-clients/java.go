package main

import (
	"bufio"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
)

//go:embed Fetch.java
var javaSource []byte

// java calls the JSON gateway with Fetch.java. It keeps one JVM per key exchange group, because Java 17 can
// restrict groups only for the whole process.
type java map[string]*jvm

type jvm struct {
	process *exec.Cmd
	stdin   io.WriteCloser
	stdout  *bufio.Reader
}

func (java) supports(s scenario) bool {
	return s.group != mlKEM
}

func (jvms java) fetch(s scenario, address string) error {
	if jvms[s.group] == nil {
		if err := jvms.start(s.group); err != nil {
			return err
		}
	}
	vm := jvms[s.group]
	fmt.Fprintln(vm.stdin, address, s.version, s.serverKey, s.clientKey, s.suite, s.resume, s.keyUpdate)
	if line, err := vm.stdout.ReadString('\n'); line != "ok\n" {
		return errors.Join(err, errors.New(line))
	}
	response, err := os.ReadFile("response")
	return errors.Join(err, checkJSON(response))
}

func (jvms java) start(group string) error {
	if len(jvms) == 0 {
		if err := os.WriteFile("Fetch.java", javaSource, 0o600); err != nil {
			return err
		}
		if log, err := exec.Command("javac", "Fetch.java").CombinedOutput(); err != nil {
			return fmt.Errorf("javac: %w: %s", err, log)
		}
	}
	process := exec.Command("java", "-Djdk.tls.namedGroups="+group, "-cp", ".", "Fetch", jsonRange)
	process.Stderr = os.Stderr
	stdin, inErr := process.StdinPipe()
	stdout, outErr := process.StdoutPipe()
	if err := errors.Join(inErr, outErr, process.Start()); err != nil {
		return err
	}
	jvms[group] = &jvm{process, stdin, bufio.NewReader(stdout)}
	return nil
}

func (jvms java) stop() {
	for _, vm := range jvms {
		vm.stdin.Close()
		vm.process.Wait()
	}
}
