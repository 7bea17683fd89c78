/* Everything that the sensor needs of its board. For a board of your own, replace board.c. */
#ifndef BOARD_H
#define BOARD_H

#include "firmware_client.h"

/* The UART to the gateway, and the partition of the flash that holds the outbox. */
extern const fw_line board_line;
extern const fw_flash board_flash;

/* A clock that goes on during sleep and over a reset. With a new battery it begins at 0. */
uint64_t board_now_ms();

/* A flag in a backup register. It lasts as long as the clock, so it is clear after a cold start. */
int board_has_flag();
void board_set_flag();

void board_random(uint8_t bytes[8]);
uint32_t board_measure();

/* Prints a line on the console: the label, and then these bytes. */
void board_log(const char *label, const void *bytes, size_t size);

/* Rests for a millisecond at most. */
void board_rest();

/* Both lose the RAM, and main begins anew. */
_Noreturn void board_sleep(uint32_t ms);
_Noreturn void board_reset();

#endif
