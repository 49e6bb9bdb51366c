package coterietest_test

import (
	"context"
	"errors"
	"testing"

	coterie "example.com/coterie.git/clients/go"
	"example.com/coterie.git/clients/go/coterietest"
)

func TestWorkIsGrantedThenReleasedThenLost(t *testing.T) {
	checks, resume := make(chan error), make(chan struct{})
	run := coterietest.Grant(t, coterie.Work{Token: 7, Shard: 3}, func(ctx context.Context, work coterie.Work) error {
		if work.Token != 7 || work.Shard != 3 {
			t.Errorf("the function got %+v", work)
		}
		checks <- work.Check()
		<-ctx.Done()
		checks <- work.Check()
		<-resume
		checks <- work.Check()
		return work.Check()
	})
	granted := <-checks
	run.Release()
	released := <-checks
	run.Lose()
	close(resume)
	if lost := <-checks; granted != nil || released != coterie.ErrReleased || lost != coterie.ErrLost {
		t.Errorf("the checks returned %v, %v and %v", granted, released, lost)
	}
	if err := run.Wait(); err != nil {
		t.Errorf("the end of the work counts as the failure %v", err)
	}
}

func TestWaitReturnsAFailure(t *testing.T) {
	broken := errors.New("broken")
	if err := coterietest.Grant(t, coterie.Work{}, func(context.Context, coterie.Work) error { return broken }).Wait(); err != broken {
		t.Errorf("Wait returned %v", err)
	}
}

func TestWorkThatNobodyGrantedMayNotAct(t *testing.T) {
	if err := (coterie.Work{Token: 7}).Check(); !errors.Is(err, coterie.ErrLost) {
		t.Errorf("Check returned %v", err)
	}
}
