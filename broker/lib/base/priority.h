#pragma once
/*
 * priority.h - threads that give way: workers come first.
 *
 * Where a processor is free they run like any other. Where none is, whoever wakes up takes
 * theirs at once, and while all are busy they keep about a tenth of one: a password is
 * hashed in the end on the busiest machine as well.
 *
 * Threads    the calling one alone.
 */
void thread_give_way(void);

/* The same for threads that sleep and wake again and again while somebody waits for them: these keep a quarter. */
void thread_stand_back(void);
