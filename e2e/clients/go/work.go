// Writes rows through database/sql without retries of its own, and prints one line per row.
// The argument is "pq" or "pgx" for that driver's defaults, or "always" for pgx with a check before every use.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func open(kind string) *sql.DB {
	if kind == "pq" {
		return must(sql.Open("postgres", "sslmode=require"))
	}
	var options []stdlib.OptionOpenDB
	if kind == "always" {
		options = append(options, stdlib.OptionShouldPing(func(context.Context, stdlib.ShouldPingParams) bool { return true }))
	}
	return stdlib.OpenDB(*must(pgx.ParseConfig("")), options...)
}

func write(pool *sql.DB, row string) error {
	transaction, err := pool.Begin()
	if err != nil {
		return err
	}
	defer transaction.Rollback()
	if _, err = transaction.Exec(strings.Replace(os.Getenv("INSERT"), "%s", "$1", 1), row); err != nil {
		return err
	}
	return transaction.Commit()
}

func main() {
	pool, many := open(os.Args[1]), must(strconv.Atoi(os.Getenv("SESSIONS")))
	every := must(time.ParseDuration(os.Getenv("EVERY_S") + "s"))
	for session := range many {
		go func() {
			ticks := time.Tick(every)
			for number := 0; ; number++ {
				<-ticks
				row, began, failure := fmt.Sprintf("%s/%d/%d", os.Getenv("NAME"), session, number), time.Now(), ""
				if err := write(pool, row); err != nil {
					failure = strconv.Quote(err.Error())
				}
				fmt.Printf("row=%s %f %s\n", row, time.Since(began).Seconds(), failure)
			}
		}()
		time.Sleep(every / time.Duration(many))
	}
	select {}
}
