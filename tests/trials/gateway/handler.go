// Package handler replaces the examples' handler, which is fmt.Printf, with the one that HANDLER names. See handlers.py.
package handler

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

var (
	Topic, Group = os.Getenv("TOPIC"), os.Getenv("GROUP")
	LimitMs      = uint32(number("LIMIT_MS"))
	count        atomic.Int32
)

func number(name string) int {
	value, err := strconv.Atoi(os.Getenv(name))
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func note(event string, value []byte) {
	file, err := os.OpenFile("events", os.O_APPEND|os.O_WRONLY, 0)
	check(err)
	_, err = fmt.Fprintf(file, "%s %s %s\n", os.Getenv("MEMBER"), event, value)
	check(errors.Join(err, file.Close()))
}

func Printf(_ string, value []byte) (int, error) {
	n := count.Add(1)
	note("began", value)
	if n == 3 {
		note("troubled", value)
	}
	switch handler := os.Getenv("HANDLER"); {
	case handler == "throws" && n == 3:
		note("failed", value)
		return 0, errors.New("a bug, with invalid UTF-8: \xff")
	case handler == "throws" && n == 6:
		note("failed", value)
		return 0, status.Error(codes.Aborted, "another service")
	case handler == "hangs" && n == 3:
		select {}
	case handler == "slow":
		time.Sleep(time.Duration(number("PAUSE_MS")) * time.Millisecond)
	case handler == "blocks" && n == 3:
		check(syscall.Kill(os.Getpid(), syscall.SIGSTOP)) // Nothing else blocks all goroutines.
		waitToGoOn()
	case strings.HasPrefix(handler, "SIG") && n >= 3:
		waitToGoOn()
	}
	note("ended", value)
	return 0, nil
}

func waitToGoOn() {
	for _, err := os.Stat("go-on"); err != nil; _, err = os.Stat("go-on") {
		time.Sleep(100 * time.Millisecond)
	}
}
