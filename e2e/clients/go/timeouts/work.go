// Writes and reads through pgx with a context that times out. timeouts.py describes the arguments and the output.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

var pausesMs = []time.Duration{100, 500, 1000, 2000}

func number(variable string) int {
	value, err := strconv.Atoi(os.Getenv(variable))
	if err != nil {
		panic(err)
	}
	return value
}

type session struct {
	name, port string
	connection *pgx.Conn
}

func (s *session) try(use func(context.Context) error) (err error) {
	if s.connection == nil {
		options := fmt.Sprintf("port=%s application_name=%s connect_timeout=%d", s.port, s.name, number("CONNECT_S"))
		if s.connection, err = pgx.Connect(context.Background(), options); err != nil {
			return err
		}
	}
	limited, release := context.WithTimeout(context.Background(), time.Duration(number("TIMEOUT_S"))*time.Second)
	defer release()
	if err = use(limited); err != nil {
		s.connection.Close(limited)
		s.connection = nil
	}
	return err
}

func (s *session) retry(use func(context.Context) error) {
	for failures := 0; ; failures++ {
		err := s.try(use)
		if err == nil {
			break
		}
		fmt.Println(s.name, "failed", strconv.Quote(err.Error()))
		time.Sleep(pausesMs[min(failures, len(pausesMs)-1)] * time.Millisecond)
	}
	time.Sleep(time.Duration(number("EVERY_MS")) * time.Millisecond)
}

func (s *session) write(writer int) {
	for row := 0; ; row++ {
		id := fmt.Sprintf("%s/%d/%d", s.name, writer, row)
		s.retry(func(limited context.Context) error {
			_, err := s.connection.Exec(limited, os.Getenv("INSERT"), id)
			if err == nil {
				fmt.Println(s.name, "stored", id)
			}
			return err
		})
	}
}

func (s *session) read() {
	for {
		s.retry(func(limited context.Context) error {
			var tokens string
			err := s.connection.QueryRow(limited, os.Getenv("SELECT")).Scan(&tokens)
			if err == nil {
				fmt.Println(s.name, "read", tokens)
			}
			return err
		})
	}
}

func main() {
	for _, client := range os.Args[1:] {
		name, port, _ := strings.Cut(client, "=")
		go (&session{name: name, port: port}).read()
		for writer := range number("WRITERS") {
			go (&session{name: name, port: port}).write(writer)
		}
	}
	select {}
}
