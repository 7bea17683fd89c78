/* 32 KB for the program and 8 KB of RAM. board.c uses the memory above, which no reset clears. */
MEMORY
{
  FLASH (rx) : ORIGIN = 0x00000000, LENGTH = 32K
  RAM (rw)   : ORIGIN = 0x20000000, LENGTH = 8K
}

ENTRY(start)

SECTIONS
{
  .text : { LONG(ORIGIN(RAM) + LENGTH(RAM)) KEEP(*(.vectors)) *(.text*) *(.rodata*) } > FLASH
  .data : { data_start = .; *(.data*) } > RAM AT > FLASH
  .bss : { bss_start = .; *(.bss*) } > RAM
  /DISCARD/ : { *(.ARM.exidx*) }
  data_source = LOADADDR(.data);
  data_size = SIZEOF(.data);
  bss_size = SIZEOF(.bss);
}
