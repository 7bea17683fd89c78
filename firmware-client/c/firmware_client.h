/* Device client of edge-broker for C. It never waits, allocates nothing, and reads no clock.
 *
 * Names, filters and topics are not copied: they have to live as long as the client.
 * now_ms is any clock that counts milliseconds and does not jump.
 *
 * This header is C11, because the compilers of chip vendors are often too old for C23.
 */
#ifndef FIRMWARE_CLIENT_H
#define FIRMWARE_CLIENT_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/* Memory of one client. */
typedef struct { uint64_t bytes[288]; } fw_client;

/* How far a message has to come before it leaves the outbox. */
enum fw_level { FW_MEMORY = 0, FW_DISK = 1, FW_SITE = 2, FW_CENTRAL = 3 };

/* No room: the outbox is full, or too many or too long names. */
#define FW_FULL (-1)
/* The line broke: connect again, then call fw_connect. */
#define FW_CLOSED (-2)
/* An argument is outside of the range that its function names. */
#define FW_INVALID (-3)
/* The payload and the name of its topic have more than 229 bytes together. Waiting does not help. */
#define FW_TOO_LARGE (-4)

typedef struct {
    void *context;
    /* Read and write return the number of bytes, 0 if there are none or no room for now, and
     * something negative if the line broke. They do not wait. After a framing error or an
     * overrun of a UART, return 0: the frame that was hit is sent again. */
    ptrdiff_t (*read)(void *context, uint8_t *bytes, size_t size);
    ptrdiff_t (*write)(void *context, const uint8_t *bytes, size_t size);
    /* Carries out a command, which is confirmed when this returns. It may call fw_publish and
     * fw_confirm_command, but not fw_drive. If it is NULL, use fw_command. */
    void (*command)(void *context, const uint8_t *topic, size_t topic_size,
                    const uint8_t *payload, size_t payload_size);
} fw_line;

/* Makes a client. random: 8 random bytes, new at each start. Returns 0 or FW_FULL.
 * Sealing needs fresh bytes: if they repeat, somebody on the line can read sealed messages. */
int fw_init(fw_client *client, const char *name, const uint8_t key[16], const uint8_t random[8]);

/* NOR flash that the client has for itself: all of it is erased in turn, beginning at offset 0.
 * Offsets count from its start, so add that of your partition. Erased bytes have to read as 0xff;
 * inverted_flash.h adapts a chip that erases to zero. */
typedef struct {
    void *context;
    /* They return 0, or something else if they failed. bytes is in RAM and aligned to 32. */
    int (*read)(void *context, uint32_t offset, uint8_t *bytes, size_t size);
    int (*write)(void *context, uint32_t offset, const uint8_t *bytes, size_t size);
    /* size may be several of the chip's erase blocks. */
    int (*erase)(void *context, uint32_t offset, size_t size);
    /* Bytes in all, and the chip's units. Offsets and sizes of reads are multiples of write_size, too. */
    uint32_t size, write_size, erase_size;
} fw_flash;

/* Like fw_init, with an outbox of up to 256 messages that outlives a power cut. It needs the feature
 * flash. *flash is copied, and the first fw_drive or fw_publish finds the messages that it has kept.
 *
 * The library writes FW_WRITE_BYTES and erases FW_ERASE_BYTES at once: 32 and 4096, unless these
 * variables said otherwise when it was built or chosen. Returns FW_INVALID unless the chip's units
 * divide them, and size is at least twice FW_ERASE_BYTES and 16 times FW_WRITE_BYTES. */
int fw_init_flash(fw_client *client, const char *name, const uint8_t key[16], const uint8_t random[8],
                  const fw_flash *flash);

/* Sets the address on a line with many devices, before the first fw_drive. The device then speaks only
 * when the gateway gives it the turn. Returns 0, or FW_INVALID unless address is 1 to 254. */
int fw_set_address(fw_client *client, int address);

/* Talks only to a gateway that seals the session. Call it before the first fw_drive. It needs the
 * feature seal. */
void fw_require_sealed(fw_client *client);

/* Registers a topic and returns its number, or FW_FULL. The order may change with new firmware,
 * because waiting messages know their topic by its name. */
int fw_topic(fw_client *client, const char *name);

/* Asks for the commands of a topic; + and # stand for any level and for all that follow. Returns 0 or
 * FW_FULL. In the middle of a session, the client starts a new one to tell the gateway. The commands that
 * wait for the filter are kept until the device has run without it for ten minutes, or for 30 s if they
 * hold up others. The gateway's log names a filter that the device may not use. */
int fw_subscribe(fw_client *client, const char *filter);

/* Queues a message. Returns 0, FW_FULL until something is acknowledged, FW_TOO_LARGE, or FW_INVALID
 * for a topic that is not registered. */
int fw_publish(fw_client *client, int topic, const void *payload, size_t size,
               int level, uint64_t now_ms);

/* Takes the bytes that came and sends what is due. Returns 0 or FW_CLOSED. */
int fw_drive(fw_client *client, const fw_line *line, uint64_t now_ms);

/* Begins a session on a new connection. A UART needs it never. */
void fw_connect(fw_client *client, uint64_t now_ms);

/* Whether the outbox is empty: each message is acknowledged or refused. */
int fw_is_empty(fw_client *client);

/* Messages that the gateway refused for ever, since fw_init. They have left the outbox: the device may
 * not write to their topic, or they are too large. The gateway's log names them. Messages of earlier
 * firmware whose topic is gone count, too, and so do up to three at a time whose numbers a copy of the
 * flash has used. */
uint32_t fw_refused(const fw_client *client);

/* Why there is no session, as far as the client knows. It goes on trying. */
enum fw_denial {
    FW_NOT_DENIED = 0,
    FW_UNKNOWN = 1,    /* the gateway does not know the name, or has another key for it */
    FW_VERSION = 2,    /* the gateway does not speak this version */
    FW_NOT_SEALED = 3, /* the gateway seals its frames: build this library with the feature seal;
                        * or it does not, after fw_require_sealed */
    FW_BUSY = 4
};
int fw_denied(const fw_client *client);

/* Moment at which fw_drive should be called if no bytes come; UINT64_MAX: only after fw_publish. */
uint64_t fw_next_wakeup(fw_client *client, uint64_t now_ms);

/* Asks for the retained messages that match the filters. They come as commands, after those that wait.
 * They all come again after a later fw_subscribe. */
void fw_request_retained(fw_client *client);

/* A command. Its bytes do not end with a zero, and are valid until it is confirmed. */
typedef struct {
    const uint8_t *topic;
    size_t topic_size;
    const uint8_t *payload;
    size_t payload_size;
} fw_message;

/* Returns 1 and fills *command if a command waits, or else 0. */
int fw_command(const fw_client *client, fw_message *command);

/* Confirms the command after its work. The next fw_drive tells the gateway. */
void fw_command_done(fw_client *client);

/* Confirms the command before its work, such as a reset: fw_drive until fw_is_confirmed, and act then.
 * Set the callback to NULL meanwhile if the next command must not run before this one. */
void fw_confirm_command(fw_client *client);
int fw_is_confirmed(const fw_client *client);

/* Hangs up as soon as the gateway has everything: fw_drive until fw_is_idle, and sleep then. */
void fw_finish(fw_client *client);
int fw_is_idle(const fw_client *client);

/* Makes fw_finish wait so long for a command, and as long again after each one. */
void fw_wait_for_commands(fw_client *client, uint16_t quiet_ms);

/* Lets messages in flash keep their times over a reset. Only if now_ms has gone on since the oldest of
 * them was queued, and for less than 49 days. So after a cold start, leave it out until fw_is_empty has
 * been true. Call it before the first fw_drive. */
void fw_keep_ages(fw_client *client);

/* Saves a round trip after a reset. Only if random comes from a real generator: if it ever repeats,
 * messages can be refused or lost. Call it before the first fw_drive. */
void fw_trust_random(fw_client *client);

#ifdef __cplusplus
}
#endif
#endif
