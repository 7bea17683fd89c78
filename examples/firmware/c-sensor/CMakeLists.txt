# A sensor in C that sleeps, for QEMU's board mps2-an385. `tests/run device` builds and runs it.
cmake_minimum_required(VERSION 4.4)
set(CMAKE_SYSTEM_NAME Generic)
set(CMAKE_C_COMPILER arm-none-eabi-gcc)
set(CMAKE_C_FLAGS_INIT "-mcpu=cortex-m3 -mthumb")
set(CMAKE_TRY_COMPILE_TARGET_TYPE STATIC_LIBRARY)
project(sensor C)

add_executable(sensor main.c board.c)
# The sources use only the part of C23 that GCC 12 has, which is Debian 12's arm-none-eabi-gcc.
set_target_properties(sensor PROPERTIES C_STANDARD 23 C_STANDARD_REQUIRED ON)
target_compile_options(sensor PRIVATE -Os -ffreestanding -Wall -Wextra -Werror)
target_link_options(sensor PRIVATE
  -nostdlib -Wl,--gc-sections,-z,noexecstack "-T${CMAKE_CURRENT_SOURCE_DIR}/memory.ld")
target_link_libraries(sensor gcc)

# In the archive of a release, this folder is inside that of the client.
if(EXISTS "${CMAKE_CURRENT_SOURCE_DIR}/../firmware_client.h")
  add_subdirectory(.. firmware-client)
else()
  add_subdirectory(../../../firmware-client/c firmware-client)
endif()
fw_link(sensor)
